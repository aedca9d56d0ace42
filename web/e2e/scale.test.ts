import type { CDPSession, Page } from 'playwright-core';
import { expect, it } from 'vitest';
import { expectComplaints, expectFast, seededWorld, saw, until } from './world';

const world = seededWorld();

// Of a long list what is near is drawn, however long it is.
const DRAWN = 160;
const MOST_MS = { there: 20_000, sorted: 5000, event: 2500 };

type Thing = Record<string, unknown>;

/** Until what a click caused is drawn. */
const drawnAfter = (page: Page, selector: string) =>
  page.evaluate(async (css) => {
    const start = performance.now();
    (document.querySelector(css) as HTMLElement).click();
    await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
    return performance.now() - start;
  }, selector);

/** What the stream would bring, by the channel over which tabs tell each other. */
const bring = (page: Page, changes: Thing[]) =>
  page.evaluate((told) => {
    const channel = new BroadcastChannel('mainstay-events-default');
    channel.postMessage({ kind: 'changes', changes: told });
    channel.close();
  }, changes);

/** A page that has to draw much may take its time where much else runs. */
async function patient(): Promise<Page> {
  const page = await world.newPage();
  page.setDefaultTimeout(120_000);
  return page;
}

/** Rows of a table as they are drawn now, its head among them. */
const rowsOf = (page: Page, table: string) =>
  page.getByRole('region', { name: table, exact: true }).getByRole('row');

/** Returns a version that is higher than those of all responses so far. */
const versionNow = () => (Date.now() + 1) * 1000;

/** How many rows a table says it has, its head among them. */
const length = async (page: Page, table: string) =>
  Number(await page.getByRole('table', { name: table, exact: true }).getAttribute('aria-rowcount'));

/** What of a table is changed by what the stream brings, and for how long the page was busy with it. */
async function onEvent(page: Page, change: Thing): Promise<{ rows: string[]; busy: number }> {
  return page.evaluate(async (told) => {
    const rows = new Set<string>();
    let busy = 0;
    const changes = new MutationObserver((records) => {
      for (const { target } of records) {
        const at = target instanceof Element ? target : target.parentElement;
        rows.add(at?.closest('tr')?.dataset['row'] ?? at?.tagName ?? '');
      }
    });
    for (const body of document.querySelectorAll('main [role="region"] tbody'))
      changes.observe(body, {
        subtree: true,
        childList: true,
        attributes: true,
        characterData: true,
      });
    const watch = new PerformanceObserver((list) => {
      for (const entry of list.getEntries()) busy = Math.max(busy, entry.duration);
    });
    watch.observe({ entryTypes: ['longtask'] });
    const channel = new BroadcastChannel('mainstay-events-default');
    channel.postMessage({ kind: 'changes', changes: [told] });
    await new Promise((resolve) => setTimeout(resolve, 2000));
    watch.disconnect();
    changes.disconnect();
    channel.close();
    return { rows: [...rows], busy };
  }, change);
}

async function one<T>(path: string, page: Page): Promise<T> {
  return page.evaluate(async (at) => (await fetch(at)).json(), path) as Promise<T>;
}

it('draws 500 clusters, and moves little to do so', async () => {
  const page = await patient();
  let script = 0;
  page.on('response', async (r) => {
    if (r.url().endsWith('.js')) script += Number((await r.allHeaders())['content-length'] ?? 0);
  });
  await page.route('**/api/v1/clusters?*', async (route) => {
    const answer = await route.fetch();
    const list = (await answer.json()) as { items: Thing[] };
    const items = Array.from({ length: 500 }, (_, n) => ({
      ...list.items[0],
      // The real clusters are among them, or their events would add rows.
      id: list.items[n - 250]?.['id'] ?? `cl_${n}`,
      name: `cluster-${n}`,
    }));
    await route.fulfill({ response: answer, body: JSON.stringify({ ...list, items }) });
  });
  const began = Date.now();
  await page.goto('/p/default/clusters');
  await page.getByRole('row', { name: /cluster-0/ }).waitFor();
  const first = Date.now() - began;
  expect(await length(page, 'Clusters')).toBe(501);
  expect(await rowsOf(page, 'Clusters').count()).toBeLessThan(DRAWN);
  const took = await drawnAfter(page, 'th button');
  console.log(
    `500 clusters: there after ${first} ms, sorted and drawn anew in ${Math.round(took)} ms; scripts of the first page ${Math.round(script / 1000)} kB`,
  );
  // By key from row to row, over what was not drawn before; then to the end at once.
  await page.locator('tr[data-row]').first().focus();
  for (let n = 0; n < 90; n += 1) await page.keyboard.press('j');
  await until(
    async () =>
      saw(await page.evaluate(() => document.activeElement?.getAttribute('aria-rowindex'))) ===
      '92',
  );
  await page.mouse.move(700, 500);
  await page.mouse.wheel(0, 1_000_000);
  await page.getByRole('row', { name: /cluster-499/ }).waitFor();
  expect(await rowsOf(page, 'Clusters').count()).toBeLessThan(DRAWN);
  expect(script).toBeLessThan(400_000);
  expectFast(first, MOST_MS.there);
  expectFast(took, MOST_MS.sorted);
  await world.close(page);
});

it('goes through 10,000 backups of 500 clusters', async () => {
  const page = await patient();
  // None of them is there when the page looks ahead to where the mouse is.
  expectComplaints(page, /status of 404 .*\/clusters\/cluster-\d+/);
  // The first page as it is asked for; of the others more at a time, so that all are soon there.
  const FIRST = 100;
  const PAGE = 3300;
  await page.route('**/api/v1/clusters?*', async (route) => {
    const answer = await route.fetch();
    const list = (await answer.json()) as { items: Thing[] };
    await route.fulfill({
      response: answer,
      body: JSON.stringify({
        ...list,
        items: Array.from({ length: 500 }, (_, n) => ({
          ...list.items[0],
          id: `cl_${n}`,
          name: `cluster-${n}`,
        })),
      }),
    });
  });
  await page.route('**/api/v1/backups?*', async (route) => {
    const { searchParams } = new URL(route.request().url());
    expect(Number(searchParams.get('limit'))).toBeLessThanOrEqual(FIRST);
    const from = Number(searchParams.get('cursor') ?? 0);
    const to = from === 0 ? FIRST : from + PAGE;
    const items = Array.from({ length: to - from }, (_, i) => backup(from + i));
    await route.fulfill({
      contentType: 'application/json',
      body: JSON.stringify({ items, next: to < 10_000 ? String(to) : null }),
    });
  });
  const began = Date.now();
  await page.goto('/p/default/backups');
  await page
    .getByRole('row', { name: /cluster-/ })
    .first()
    .waitFor();
  const first = Date.now() - began;
  for (let loaded = FIRST; loaded < 10_000; loaded += PAGE) {
    await page.getByText(`The latest ${loaded} backups are loaded`).waitFor();
    await page.getByRole('button', { name: 'Load more' }).click();
  }
  await page.getByRole('button', { name: 'Load more' }).waitFor({ state: 'detached' });
  expect(await length(page, 'Backups')).toBe(10_001);
  expect(await rowsOf(page, 'Backups').count()).toBeLessThan(DRAWN);
  const took = await drawnAfter(page, '[aria-label="Backups"] th button');
  await page.mouse.wheel(0, -1_000_000);
  await rowsOf(page, 'Backups').nth(1).waitFor();
  const [shown, at] = await rowsOf(page, 'Backups')
    .nth(1)
    .evaluate((row) => [row.dataset['row'] ?? '', Number(row.dataset['row']?.slice(3))] as const);
  const near = await onEvent(page, {
    version: versionNow(),
    noun: 'backup',
    id: shown,
    action: 'put',
    object: { ...backup(at), status: 'partial', proof: 'suspicious' },
  });
  const far = await onEvent(page, {
    version: versionNow(),
    noun: 'backup',
    id: 'bk_5003',
    action: 'put',
    object: { ...backup(5003), status: 'partial' },
  });
  console.log(
    `10,000 backups: the first ${FIRST} there after ${first} ms, all sorted in ${Math.round(took)} ms; an event for a row kept the page busy for ${Math.round(near.busy)} ms, one for a row that is not drawn for ${Math.round(far.busy)} ms`,
  );
  // The row, and where its day is drawn.
  expect(near.rows).toContain(shown);
  expect(near.rows.filter((row) => row !== shown && row.startsWith('bk_'))).toEqual([]);
  expect(far.rows.filter((row) => row.startsWith('bk_'))).toEqual([]);
  expectFast(first, MOST_MS.there);
  expectFast(took, MOST_MS.sorted);
  expectFast(Math.max(near.busy, far.busy), MOST_MS.event);
  await world.close(page);
}, 480_000);

function backup(n: number): Thing {
  const at = new Date(Date.now() - n * 600_000).toISOString();
  return {
    id: `bk_${n}`,
    cluster: `cluster-${n % 500}`,
    kind: n % 7 === 0 ? 'manual' : 'scheduled',
    method: 'Automated snapshot',
    status: n % 97 === 0 ? 'failed' : 'completed',
    proof: n % 11 === 0 ? 'drilled' : 'verified',
    description: '',
    created_at: at,
    finished_at: at,
    expires_at: null,
    keep_reason: '7 days',
    engine: 'postgres',
    engine_version: '15.14',
    position: null,
    data_bytes: 12_400_000 + n,
    checks: [],
    pinned: false,
    error: n % 97 === 0 ? 'the storage did not answer' : null,
    copies: [
      {
        storage: 'local',
        status: n % 97 === 0 ? 'failed' : 'completed',
        added_bytes: 1000,
        verified_at: at,
        error: null,
      },
    ],
  };
}

const HOUR = { observations: 720, operations: 120, steps: 6, backups: 30 };

async function held(cdp: CDPSession): Promise<{ heap: number; nodes: number; listeners: number }> {
  for (let n = 0; n < 3; n += 1) await cdp.send('HeapProfiler.collectGarbage');
  const { metrics } = await cdp.send('Performance.getMetrics');
  const of = (name: string) => metrics.find((m) => m.name === name)?.value ?? 0;
  return { heap: of('JSHeapUsedSize'), nodes: of('Nodes'), listeners: of('JSEventListeners') };
}

it('shows all active alerts, and older resolved ones on request', async () => {
  const page = await patient();
  await page.route('**/api/v1/alerts?*', async (route) => {
    const { searchParams } = new URL(route.request().url());
    const number = Number(searchParams.get('cursor') ?? 1);
    const state = searchParams.get('state') ?? 'open';
    const alert = {
      id: `al_${state}${number}`,
      kind: 'disk_full',
      state,
      object: 'kept',
      object_kind: 'cluster',
      object_name: 'kept',
      raised_at: new Date().toISOString(),
      sentence: `alert of page ${number}`,
    };
    await route.fulfill({ json: { items: [alert], next: number < 3 ? String(number + 1) : null } });
  });
  await page.goto('/p/default/alerts');
  await page.getByRole('list', { name: 'Active alerts' }).getByText('Alert of page 3').waitFor();
  await page.getByRole('button', { name: 'Show resolved' }).click();
  const resolved = page.getByRole('list', { name: 'Resolved alerts' });
  await resolved.getByText('Alert of page 1').waitFor();
  expect(await resolved.getByRole('listitem').count()).toBe(1);
  await page.getByRole('button', { name: 'Load more' }).click();
  await resolved.getByText('Alert of page 2').waitFor();
  await world.close(page);
});

it('holds no more after an hour of live updates than before', async () => {
  const page = await patient();
  const cdp = await page.context().newCDPSession(page);
  await cdp.send('Performance.enable');
  await page.goto('/p/default/clusters');
  await page.getByRole('link', { name: 'kept', exact: true }).click();
  await page.getByRole('region', { name: 'Recovery', exact: true }).waitFor();
  const cluster = await one<Thing & { id: string; nodes: Thing[] }>('/api/v1/clusters/kept', page);
  const made = await one<{ items: (Thing & { id: string })[] }>('/api/v1/backups?limit=1', page);
  const [operation] = (await one<{ items: Thing[] }>('/api/v1/operations?limit=1', page)).items;
  let version = versionNow();
  const hour = async (round: number) => {
    const changes: Thing[] = [];
    const put = (noun: string, id: string, object: Thing) =>
      changes.push({ version: (version += 1), noun, id, action: 'put', object });
    for (let n = 0; n < HOUR.observations; n += 1) {
      put('cluster', cluster.id, {
        ...cluster,
        nodes: cluster.nodes.map((node) => ({
          ...node,
          connections: n,
          lag_bytes: n,
          observed_at: new Date().toISOString(),
        })),
      });
    }
    for (let n = 0; n < HOUR.operations; n += 1) {
      const id = `op_${round}_${n}`;
      for (let step = 0; step <= HOUR.steps; step += 1)
        put('operation', id, {
          ...operation,
          id,
          cluster: 'kept',
          status: step < HOUR.steps ? 'running' : 'succeeded',
          percent: step,
          created_at: new Date().toISOString(),
          finished_at: step < HOUR.steps ? null : new Date(Date.now() - 7_200_000).toISOString(),
        });
    }
    for (let n = 0; n < HOUR.backups; n += 1) {
      const [first] = made.items;
      if (!first) continue;
      put('backup', `bk_${round}_${n}`, { ...first, id: `bk_${round}_${n}` });
      changes.push({
        version: (version += 1),
        noun: 'backup',
        id: `bk_${round}_${n}`,
        action: 'remove',
      });
    }
    for (let at = 0; at < changes.length; at += 20) {
      await bring(page, changes.slice(at, at + 20));
      await page.waitForTimeout(25);
    }
    await page.waitForTimeout(2500);
    return changes.length;
  };
  // The first hour fills what is filled once: lists, formats, compiled code.
  const events = await hour(0);
  const before = await held(cdp);
  await hour(1);
  await hour(2);
  const after = await held(cdp);
  const mb = (n: number) => `${(n / 1e6).toFixed(1)} MB`;
  console.log(
    `two more hours of ${events} events each: heap ${mb(before.heap)} to ${mb(after.heap)}, ${before.nodes} to ${after.nodes} nodes, ${before.listeners} to ${after.listeners} listeners`,
  );
  expect(after.heap - before.heap).toBeLessThan(12_000_000);
  expect(after.nodes - before.nodes).toBeLessThan(3000);
  expect(after.listeners - before.listeners).toBeLessThan(1500);
  await until(
    async () =>
      saw(await page.getByRole('region', { name: 'Recovery', exact: true }).count()) === 1,
  );
  await world.close(page);
});
