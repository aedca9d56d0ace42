import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Locator, Page } from 'playwright-core';
import { expect, it, onTestFinished } from 'vitest';
import { expectComplaints, ownWorld } from './world';

const world = ownWorld();

const title = (page: Page, name: string) => page.getByRole('heading', { level: 1, name }).waitFor();
const isWiderThanScreen = (page: Page) =>
  page.evaluate(() => document.documentElement.scrollWidth > innerWidth);

/** The first five results. */
async function search(page: Page, words: string): Promise<Locator> {
  await page.getByRole('searchbox', { name: 'Search the manual' }).fill(words);
  return page.getByRole('list', { name: 'Results' }).locator('li:nth-child(-n+5) a');
}

async function openRecovery(page: Page) {
  const results = await search(page, 'recovery');
  await results.filter({ has: page.getByText('Disaster recovery', { exact: true }) }).click();
  await title(page, 'Disaster recovery');
}

async function openInNewTab(page: Page, link: Locator): Promise<Page> {
  const [tab] = await Promise.all([page.context().waitForEvent('page'), link.click()]);
  await tab.waitForURL(/\/docs\//);
  return tab;
}

it.each([1440, 390])(
  'finds the page on recovery at %i pixels, without a sign-in or another server',
  async (width) => {
    const page = await world.newPage({ width, fresh: true, dark: width === 390 });
    const origins = new Set<string>();
    page.on('request', (request) => origins.add(new URL(request.url()).origin));
    await page.goto('/docs');
    expect(await page.evaluate(() => getComputedStyle(document.documentElement).colorScheme)).toBe(
      width === 390 ? 'dark' : 'light',
    );
    await openRecovery(page);
    expect(await isWiderThanScreen(page)).toBe(false);

    await (await search(page, 'node_down')).first().click();
    expect(await page.locator(':target').innerText()).toBe('node_down');
    expect(await isWiderThanScreen(page)).toBe(false);

    if (width === 390) await page.getByRole('button', { name: 'Menu' }).click();
    const pages = page.getByRole('navigation', { name: 'Pages' });
    await pages.getByText('Start', { exact: true }).click();
    await pages.getByRole('link', { name: 'Overview' }).click();
    await title(page, 'Mainstay');
    expect([...origins]).toEqual([new URL(world.base).origin]);
    await world.close(page);
  },
);

const SYMPTOMS = {
  'The application cannot connect': [
    'too many connections',
    'connection refused',
    "can't connect to database",
    'ssl error',
    'wrong password',
  ],
  'Writes fail': ['redis out of memory', 'database is read only'],
  'Queries are slow': ['database is slow'],
  'The disk is full': ['disk full', 'out of disk space'],
  'A node or host is down': ["postgres won't start", 'database down'],
  'A replica lags': ['replication lag'],
  'A backup failed': ['backup not working'],
  'Data was deleted by mistake': ['accidentally dropped a table'],
  'An operation is stuck': ['operation hangs'],
  'The dashboard is down': ['dashboard not loading'],
  'You are locked out': ['forgot my password', 'lost 2fa'],
  'The machine is gone': ['server died'],
};

it('has the section for a symptom among the first three results', async () => {
  const page = await world.newPage({ fresh: true });
  await page.goto('/docs');
  for (const [section, symptoms] of Object.entries(SYMPTOMS)) {
    for (const symptom of symptoms) {
      const results = await search(page, symptom);
      await results.first().waitFor();
      expect((await results.locator('strong').allInnerTexts()).slice(0, 3), symptom).toContain(
        `Troubleshooting › ${section}`,
      );
    }
  }
  await world.close(page);
});

it('finds other products, and a title by its verb', async () => {
  const page = await world.newPage({ fresh: true });
  await page.goto('/docs');
  const pages = {
    ElastiCache: 'Moving from',
    PagerDuty: 'Moving from',
    pg_cron: 'extensions',
    eviction: 'Valkey',
    'move from RDS': 'Moving from',
  };
  for (const [words, name] of Object.entries(pages)) {
    const results = await search(page, words);
    await expect
      .poll(async () => (await results.locator('strong').allInnerTexts()).join('\n'), {
        message: words,
        timeout: 30_000,
      })
      .toContain(name);
  }
  await world.close(page);
});

it('searches from the page of an unknown address', async () => {
  const page = await world.newPage({ fresh: true });
  expectComplaints(page, /status of 404 .*\/docs\/no\/such\/page$/);
  expect((await page.goto('/docs/no/such/page'))?.status()).toBe(404);
  await title(page, 'Page not found');
  await openRecovery(page);
  await world.close(page);
});

it('searches in a folder without a server, as the packages have it', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'manual-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  cpSync(join(import.meta.dirname, '../manual/dist'), folder, { recursive: true });
  const page = await world.newPage({ fresh: true });
  await page.goto(pathToFileURL(join(folder, 'index.html')).href);
  await openRecovery(page);
  await world.close(page);
});

it('leads from the dashboard to the section of a page and of an alert', async () => {
  const page = await world.newPage();
  await page.goto('/p/default/bin');
  const section = await openInNewTab(page, page.getByRole('link', { name: 'Help for this page' }));
  expect(await section.locator(':target').innerText()).toBe('Deleted clusters');
  await section.close();

  for (const word of ['help', 'docs']) {
    await page.getByRole('button', { name: 'Search or run' }).click();
    await page.getByPlaceholder('Search or run').fill(word);
    const manual = await openInNewTab(page, page.getByRole('button', { name: 'Open the manual' }));
    await title(manual, 'Mainstay');
    await manual.close();
  }

  const alert = {
    id: 'al_1',
    kind: 'cpu_high',
    state: 'open',
    object_name: 'db1',
    sentence: 'db1 is busy',
    raised_at: new Date(),
    manual_path: '/docs/run/alerts#cpu_high',
  };
  await page.route(/\/api\/v1\/alerts(\?|$)/, (route) =>
    route.fulfill({ json: { items: [alert], next: null } }),
  );
  await page.goto('/p/default/alerts');
  const row = await openInNewTab(
    page,
    page.getByRole('list', { name: 'Active alerts' }).getByRole('link', { name: 'Help' }),
  );
  expect(await row.locator(':target').innerText()).toBe('cpu_high');
  await world.close(page);
});

it('leads from /login to the sign-in, and says that another address is unknown', async () => {
  const page = await world.newPage({ fresh: true });
  await page.goto('/login');
  await title(page, 'Sign in');
  expect(await page.getByRole('link', { name: 'Help' }).getAttribute('href')).toBe(
    '/docs/run/sign-in-and-roles',
  );
  expectComplaints(page, /status of 404 .*\/nowhere$/);
  expect((await page.goto('/nowhere'))?.status()).toBe(404);
  await title(page, 'Page not found');
  await world.close(page);
});
