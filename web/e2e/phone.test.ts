import { join } from 'node:path';
import type { Locator, Page } from 'playwright-core';
import { beforeAll, expect, it } from 'vitest';
import type { Cluster } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { picture, PHONE } from './tour/guide';
import { ownWorld, saw, until } from './world';

const world = ownWorld();
const ROLES = ['viewer', 'operator', 'admin', 'owner'] as const;
type Role = (typeof ROLES)[number];
const phones = {} as Record<Role, Page>;

const shown = () => JSON.parse(world.cli('cluster', 'show', 'shop', '--output', 'json')) as Cluster;
const nodeId = (name: string) => shown().nodes.find((node) => node.name === name)?.id ?? '';

beforeAll(async () => {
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
  world.sql('shop', 'CREATE TABLE orders AS SELECT generate_series(1, 7) AS id');
  world.cli('backup', 'create', 'shop');
  for (const role of ROLES) phones[role] = await world.joinAs(role, { width: PHONE.width });
});

async function expectToFit(page: Page, name: string, kind: 'page' | 'dialog' = 'page') {
  expect(await picture(page, join('phone', name), kind === 'dialog')).toEqual([]);
}

async function menuItems(page: Page, name: string): Promise<string[]> {
  await page.getByRole('button', { name: 'More actions for shop', exact: true }).click();
  await page.getByRole('menuitem').first().waitFor();
  await expectToFit(page, name);
  return page.getByRole('menuitem', { disabled: false }).allInnerTexts();
}

/** The alert about the lost primary, reached by the navigation, with its next steps open. */
async function openAlert(page: Page): Promise<Locator> {
  const mouse = new Mouse(page);
  await new Clusters(page).list();
  await mouse.press('Menu');
  await mouse.go('Alerts');
  const alert = page
    .getByRole('list', { name: 'Active alerts' })
    .getByRole('listitem')
    .filter({ has: page.getByRole('heading', { name: 'Primary lost' }) });
  await mouse.press('Next steps', alert);
  await alert.getByText('Promote shop-2', { exact: true }).waitFor();
  return alert;
}

it.each(ROLES)('keeps the name of a cluster on one line for the role %s', async (role) => {
  const page = phones[role];
  await new Clusters(page).open('shop');
  await expectToFit(page, `cluster-${role}`);
  const title = page.getByRole('heading', { level: 1 });
  expect((await title.boundingBox())?.width).toBeGreaterThan(280);
  expect((await title.getByText('shop', { exact: true }).boundingBox())?.height).toBeLessThan(30);
  if (role === 'viewer') return;
  const items = await menuItems(page, `cluster-menu-${role}`);
  expect(items).toEqual(expect.arrayContaining(['Back up now…', 'Restart…']));
  expect(items.includes('Add node…')).toBe(role !== 'operator');
});

it.each([
  ['viewer', []],
  ['operator', ['Back up now', 'Restore…']],
  ['admin', ['Back up now', 'Schedule backups…', 'Restore…']],
] as const)(
  'offers the role %s its work with backups in the menu of a row',
  async (role, expected) => {
    await new Clusters(phones[role]).list();
    const items = await menuItems(phones[role], `row-menu-${role}`);
    expect(items.filter((item) => /back|restore/i.test(item))).toEqual(expected);
  },
);

it('lets an admin add a schedule from the list', async () => {
  const page = phones.admin;
  const mouse = new Mouse(page);
  await new Clusters(page).list();
  await mouse.menu('More actions for shop', 'Schedule backups…');
  await mouse.press('Add schedule');
  const ask = new Asking(page, 'Add a schedule to shop');
  await ask.dialog.getByRole('textbox', { name: 'Name', exact: true }).fill('nightly');
  await expectToFit(page, 'schedule', 'dialog');
  await ask.confirm('Save schedule');
  await page.getByRole('button', { name: 'Edit the schedule nightly' }).waitFor();
});

it('lets an operator restore from the list', async () => {
  const page = phones.operator;
  await new Clusters(page).list();
  await new Mouse(page).menu('More actions for shop', 'Restore…');
  const ask = new Asking(page, 'Restore shop');
  await ask.dialog.getByRole('textbox', { name: 'Name of the new cluster' }).fill('rescued');
  await ask.dialog.getByText('rescued gets the data').waitFor();
  await expectToFit(page, 'restore', 'dialog');
  await ask.confirm('Restore to a new cluster');
  await page
    .getByRole('list', { name: 'Clusters' })
    .getByRole('listitem')
    .filter({ hasText: 'rescued' })
    .getByText('Running', { exact: true })
    .waitFor({ timeout: 180_000 });
  expect(world.sql('rescued', 'SELECT count(*) FROM orders')).toBe('7');
});

it('lets an operator restart a replica that hangs', async () => {
  const page = phones.operator;
  const clusters = new Clusters(page);
  world.server.freeze(nodeId('shop-2'));
  await clusters.open('shop');
  const restart = page
    .getByRole('region', { name: 'Next steps' })
    .getByRole('button', { name: 'Restart', exact: true });
  await restart.waitFor({ timeout: 120_000 });
  await expectToFit(page, 'remedies');
  await restart.click();
  await page.getByRole('region', { name: /^Operation: Restart node/ }).waitFor();
  await clusters.idle();
  await until(async () => saw(shown().status) === 'running');
});

it('lets an operator acknowledge a lost primary, and says who can promote', async () => {
  await until(async () => shown().nodes[1]?.lag_bytes === 0);
  world.server.destroy(nodeId('shop-1'));
  await until(async () =>
    world.cli('alert', 'list', 'shop', '--output', 'json').includes('primary_lost'),
  );
  const page = phones.operator;
  const alert = await openAlert(page);
  await alert.getByText('Requires the admin role').first().waitFor();
  expect(await alert.getByRole('button', { name: /^Promote|^Copy command/ }).count()).toBe(0);
  await new Mouse(page).press(/^Mark as seen/, alert);
  await alert.getByText('Seen', { exact: true }).waitFor();
  await expectToFit(page, 'alerts-operator');
});

it('shows the cluster that has a problem before any advice', async () => {
  const page = phones.owner;
  await new Clusters(page).list();
  const top = async (part: Locator) => (await part.boundingBox())?.y ?? Number.NaN;
  const shop = page
    .getByRole('list', { name: 'Clusters' })
    .getByRole('link', { name: 'shop', exact: true });
  await until(
    async () =>
      (await top(shop)) < (await top(page.getByRole('region', { name: 'Production readiness' }))),
  );
});

it('lets an admin promote the replica from the alert', async () => {
  const page = phones.admin;
  const alert = await openAlert(page);
  expect(await alert.locator('ol').count(), 'alternatives have no numbers').toBe(0);
  await expectToFit(page, 'alerts-admin');
  await new Mouse(page).press('Promote…', alert);
  const ask = new Asking(page, 'Promote shop-2');
  await ask.type('shop-2');
  await expectToFit(page, 'promote', 'dialog');
  await ask.confirm('Promote');
  await until(
    async () => saw(shown().nodes.find((node) => node.role === 'primary')?.name) === 'shop-2',
  );
});
