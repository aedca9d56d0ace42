import { mkdtempSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { expect, it } from 'vitest';
import type { Cluster, RecoveryKit, Rehearsals, Schedule } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { ownWorld, quiet, saw, SHOTS, until } from './world';

// An off-site restore point needs Mainstay's own backup, which other tests disable.
const world = ownWorld('administrator', ['--disable-task=schedule,scrub,refresh']);

async function api<T>(method: 'GET' | 'POST', path: string, body?: object): Promise<T> {
  const headers = {
    authorization: `Bearer ${world.server.token}`,
    ...(body ? { 'content-type': 'application/json' } : {}),
  };
  const response = await fetch(`${world.base}/api/v1/${path}`, {
    method,
    headers,
    ...(body ? { body: JSON.stringify(body) } : {}),
  });
  const text = await response.text();
  expect(response.ok, text).toBe(true);
  return JSON.parse(text) as T;
}

const offsiteOf = async (name: string) =>
  saw((await api<Cluster>('GET', `clusters/${name}`)).offsite);
const recovery = (page: Page) => page.getByRole('region', { name: 'Recovery', exact: true });

async function shoot(page: Page, name: string) {
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    await quiet(page);
    await page.screenshot({ path: join(SHOTS, `offsite-${name}-${width}.png`), fullPage: true });
    expect(
      await page.evaluate(() => document.documentElement.scrollWidth),
      `${name} scrolls sideways`,
    ).toBeLessThanOrEqual(width);
  }
}

it('sends an existing cluster to a new off-site storage', async () => {
  world.cli('cluster', 'create', 'cache', '--engine', 'valkey', '--mode', 'single');
  const page = await world.newPage();
  await new Clusters(page).open('cache');
  await recovery(page).getByRole('link', { name: 'Add off-site storage' }).waitFor();
  await shoot(page, 'none');

  await api('POST', 'storages', {
    name: 'far',
    kind: 'local',
    path: mkdtempSync(join(tmpdir(), 'mainstay-web-place-')),
    offsite: true,
  });
  await page.goto('/p/default/storages');
  await page
    .getByRole('region', { name: 'Storage far' })
    .getByText('1 cluster does not use far: cache.')
    .waitFor();
  await shoot(page, 'storages');
  await page.getByRole('button', { name: 'Use for all clusters…' }).click();
  const ask = new Asking(page, 'Use far for all clusters');
  await ask.button('Use and back up now').click();
  await ask.dialog.getByText('Backups of cache now also go to far.').waitFor();
  await ask.confirm('Close');
  await until(async () => (await offsiteOf('cache'))?.obstacle === 'kit_not_saved');
  await world.close(page);
});

it('gives a new cluster an off-site restore point with the default storages', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  // This server makes no first backup by default, but PITR brings one.
  await page.goto(
    '/p/default/clusters/new?step=3&engine=postgres&version=15&mode=single&name=orders&pitr=true',
  );
  await page
    .getByRole('region', { name: 'Summary' })
    .getByText(/ in local, far\.$/)
    .waitFor();
  await page.getByRole('button', { name: 'Create cluster' }).click();
  await recovery(page)
    .getByRole('link', { name: 'Save recovery kit' })
    .waitFor({ timeout: 240_000 });
  await shoot(page, 'kit');
  const { items: schedules } = await api<{ items: Schedule[] }>('GET', 'clusters/orders/schedules');
  const { point_in_time: pitr } = await api<Cluster>('GET', 'clusters/orders');
  expect(schedules[0]?.storages.toSorted()).toEqual(['far', 'local']);
  expect(pitr?.storages.map((s) => s.storage).toSorted()).toEqual(['far', 'local']);

  const { key } = await api<RecoveryKit>('POST', 'system/recovery-kit');
  await api('POST', 'system/recovery-kit/confirm', { key });
  await api('POST', 'system/backups');
  await recovery(page)
    .getByText(/^Off-site restore point:/)
    .waitFor({ timeout: 180_000 });
  await recovery(page)
    .getByText(/comes back from storage far/)
    .waitFor();
  await shoot(page, 'overview');
  await clusters.list();
  await page.getByRole('columnheader', { name: 'Off-site to' }).waitFor();
  for (const name of ['cache', 'orders']) await clusters.row(name).waitFor();
  expect(await page.getByRole('table').getByText('None').count()).toBe(0);
  await shoot(page, 'list');
  await world.close(page);
});

it('runs a rehearsal, downloads its report and schedules the next one, on a phone', async () => {
  const page = await world.newPage({ width: 390 });
  const clusters = new Clusters(page);
  const checklist = page.getByRole('region', { name: 'Production readiness' });
  const step = checklist.getByRole('listitem', { name: 'Disaster recovery not rehearsed yet' });
  await clusters.checklist();
  await step.locator('summary').click();
  await step.getByRole('link', { name: 'Go to rehearsals' }).click();
  const card = page.getByRole('region', { name: 'Recovery rehearsals' });
  await card.getByText(/^No rehearsal yet/).waitFor();
  await card.getByRole('button', { name: 'Run rehearsal now' }).click();
  await card.getByText(/^Rehearsal (passed|failed)/).waitFor({ timeout: 240_000 });
  expect(await card.innerText()).toMatch(/Rehearsal passed\..*2 clusters passed/s);

  const download = page.waitForEvent('download');
  await card.getByRole('button', { name: 'Download report' }).click();
  expect(readFileSync(await (await download).path(), 'utf8')).toContain('default/orders: passed');

  await card.getByRole('button', { name: 'Change schedule…' }).click();
  const ask = new Asking(page, 'Schedule of rehearsals');
  await ask.dialog.getByLabel('Repeat').selectOption('Weekly');
  await ask.confirm('Save schedule');
  await card.getByText(/^Schedule: Weekly\. Next rehearsal:/).waitFor();
  expect((await api<Rehearsals>('GET', 'system/rehearsals')).every_days).toBe(7);
  await shoot(page, 'rehearsal');
  await clusters.list();
  await checklist.getByText(/\d open findings/).waitFor();
  expect(await step.count()).toBe(0);
  await world.close(page);
});
