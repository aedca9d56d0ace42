import type { Locator, Page } from 'playwright-core';
import { beforeAll, expect, it } from 'vitest';
import type { Backup, Cluster } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { rewriteResponses } from './rewrite';
import { expectComplaints, ownWorld, saw, until } from './world';

const world = ownWorld();

const PROSE =
  `about advice backup_note detail error failure fix install_hint keep_reason keep_rule loses lost message note notes problem reason refused remedy
  sentence status_reason stop summary text title trouble unavailable waiting warnings`.split(/\s+/);

const shown = () => JSON.parse(world.cli('cluster', 'show', 'shop', '--output', 'json')) as Cluster;
const link = (within: Locator, name: string | RegExp) =>
  within.getByRole('link', { name, exact: true });

beforeAll(() => {
  world.cli(
    'cluster',
    'create',
    'shop',
    '--engine',
    'postgres',
    '--replicas',
    '1',
    '--no-auto-failover',
  );
  world.cli('backup', 'create', 'shop');
});

async function nonsensePage(): Promise<Page> {
  const page = await world.newPage();
  expectComplaints(page, /status of (409|503)/);
  await rewriteResponses(page, { fields: PROSE });
  return page;
}

it('leads from a refused request to the control that it advises', async () => {
  world.cli('cluster', 'protect', 'shop', 'on');
  const page = await nonsensePage();
  await page.goto('/p/default/clusters/shop/nodes?dialog=stop');
  const ask = new Asking(page, 'Stop shop');
  await link(
    ask.dialog.getByRole('alert').filter({ hasText: 'zork' }),
    'Termination protection',
  ).click();
  await ask.dialog.waitFor({ state: 'detached' });
  await page.getByRole('switch', { name: 'Termination protection' }).press('Space');
  await until(async () => !shown().protected);
  await world.close(page);
});

it('leads from a finding to the page of its action', async () => {
  const page = await nonsensePage();
  const card = await new Clusters(page).checklist();
  await card.getByRole('button', { name: 'Accept…' }).first().waitFor();
  // The titles are nonsense, so all findings are opened. The first is open already.
  for (const title of (await card.locator('summary').all()).slice(1)) await title.click();
  await link(
    card.getByRole('listitem', { name: 'shop', exact: true }).filter({ hasText: 'zork' }),
    'Enable PITR',
  ).click();
  await page.getByRole('button', { name: 'Enable PITR…' }).waitFor();
  await world.close(page);
});

it('leads from the warning of a plan to newer data', async () => {
  const items = JSON.parse(world.cli('backup', 'list', 'shop', '--output', 'json')) as Backup[];
  const older = items[0]?.id ?? '';
  // Data counts as newer from one second on.
  world.sql('shop', 'CREATE TABLE orders AS SELECT pg_sleep(2)::text');
  world.cli('backup', 'create', 'shop');
  const page = await nonsensePage();
  await page.goto(`/p/default/clusters/shop/backups?restore=${older}`);
  const plan = new Asking(page, 'Restore shop').dialog.getByRole('region', { name: 'Plan' });
  await link(
    plan.locator('[data-banner]', { hasText: 'zork' }),
    /^(Choose the newer backup|Point in time)$/,
  ).click();
  await until(async () => !saw(page.url()).includes(older));
  await plan.waitFor();
  await world.close(page);
});

it('shows values of a later version by their names, and never as good', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 4\d\d/);
  await rewriteResponses(page, {
    fields: [
      'status',
      'state',
      'proof',
      'result',
      'outcome',
      'mode',
      'mode_label',
      'object_kind',
      'severity',
      'access',
    ],
    value: 'half_asleep',
  });
  const ofCluster = [
    '',
    '/nodes',
    '/nodes?view=topology',
    '/backups',
    '/users',
    '/access',
    '/settings',
    '/logs',
  ].map((path) => `clusters/shop${path}`);
  for (const path of [
    ...ofCluster,
    'clusters',
    'backups',
    'hosts',
    'operations?show=all',
    'audit',
  ]) {
    await page.goto(`/p/default/${path}`);
    const main = page.getByRole('main');
    await main
      .getByText(/half.asleep/i)
      .filter({ visible: true })
      .first()
      .waitFor();
    await until(async () => (await main.locator('.mantine-Skeleton-root').count()) === 0);
    expect(await main.innerText(), path).not.toMatch(/\bundefined\b|Something went wrong/);
    expect(await main.locator('[role="status"][data-tone="good"]').count(), path).toBe(0);
  }
  await world.close(page);
});

it('leads from an alert that arrives in the stream to the logs of its node', async () => {
  const page = await nonsensePage();
  await page.goto('/p/default/alerts');
  await page.getByRole('heading', { level: 1, name: 'Alerts' }).waitFor();
  world.server.destroy(shown().nodes.find((node) => node.name === 'shop-1')?.id ?? '');
  const alerts = page
    .getByRole('list', { name: 'Active alerts' })
    .getByRole('listitem')
    .filter({ hasText: 'zork' });
  await link(alerts, 'Logs for shop-1').first().click({ timeout: 180_000 });
  await page.waitForURL('**/clusters/shop/logs?node=shop-1');
  await world.close(page);
});

// The primary is still down.
it.each([
  ['remove', 'Remove shop-2', 'Remove even if data may be lost'],
  ['promote', 'Promote shop-2', 'Promote even if data may be lost'],
])(
  'names the checkbox of its own dialog when it refuses to %s a node',
  async (dialog, title, checkbox) => {
    const page = await nonsensePage();
    await page.goto(`/p/default/clusters/shop/nodes?dialog=${dialog}&subject=shop-2`);
    const ask = new Asking(page, title);
    const refusal = await ask.dialog.getByRole('alert').filter({ hasText: 'zork' }).innerText();
    // A remedy may follow, as a link to another dialog "with" that dialog's checkbox.
    expect(refusal.match(/(?<!with )“\w+ even if [^”]+”/g)).toEqual([`“${checkbox}”`]);
    expect(await ask.dialog.getByRole('checkbox', { name: checkbox }).isChecked()).toBe(false);
    await ask.button('Cancel').click();
    await page.waitForURL('**/clusters/shop/nodes');
    await world.close(page);
  },
);
