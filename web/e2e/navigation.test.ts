import type { Page } from 'playwright-core';
import { beforeAll, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { expectComplaints, ownWorld, quiet } from './world';

const world = ownWorld();

let page: Page;

beforeAll(async () => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--plan', 'small');
  page = await world.newPage();
});

const tabs = () => page.getByRole('navigation', { name: 'Pages of shop' });

it.each([
  ['', 'Overview'],
  ['nodes?view=topology', 'Nodes'],
  ['backups', 'Backups, Backups'],
  ['restores', 'Backups, Restores'],
  ['metrics?range=24h', 'Monitoring, Metrics'],
  ['activity', 'Monitoring, Sessions'],
  ['activity?view=queries&range=24h', 'Monitoring, Top queries'],
  ['logs?node=shop-1', 'Monitoring, Logs'],
  ['data', 'Data, Browse'],
  ['terminal', 'Data, Terminal'],
  ['users', 'Security, Users'],
  ['access', 'Security, Network access'],
  ['audit', 'Security, Audit'],
  ['settings', 'Settings'],
])('opens the link "%s" of release 0.1 under %s', async (link, place) => {
  await new Clusters(page).open('shop', link);
  const current = async () =>
    (
      await page
        .getByRole('navigation', { name: /^Pages / })
        .locator('[aria-current]')
        .allTextContents()
    )
      .join(', ')
      .replace(/\d+$/, '');
  await expect.poll(current).toBe(place);
  expect(page.url()).toContain(link);
  expect(await page.getByText('Page not found').count()).toBe(0);
});

it('has seven tabs, and the databases under Data', async () => {
  await expect.poll(() => tabs().getByRole('link').count()).toBe(7);
  await new Mouse(page).tab('Data');
  await page.getByRole('row', { name: /shop \(default\)/ }).waitFor();
});

it('shows usage against the plan', async () => {
  await new Mouse(page).tab('Overview');
  for (const text of [/% of 1 CPU/, /MB of 2 GB/, /MB of 20 GB/])
    await page.getByRole('region', { name: 'Usage' }).getByText(text).waitFor();
  await new Mouse(page).tab('Monitoring');
  await page.getByText('Memory Limit 2 GB').waitFor();
});

it('finds "Back up" by "backup"', async () => {
  await page.keyboard.press('Control+k');
  await page.getByPlaceholder('Search or run').fill('backup');
  await page.getByRole('button', { name: /^Restart shop-1/ }).waitFor({ state: 'detached' });
  await page.getByRole('button', { name: /^Back up shop now/ }).waitFor();
  await page.keyboard.press('Escape');
});

it('groups the sidebar', async () => {
  const links = page
    .getByRole('navigation', { name: 'Main' })
    .getByRole('list', { name: 'Daily work' })
    .getByRole('link');
  expect((await links.allInnerTexts()).map((text) => /^[A-Za-z]+/.exec(text)?.[0])).toEqual([
    'Clusters',
    'Alerts',
    'Operations',
    'Hosts',
  ]);
});

it('says that an address has no page, and leads on', async () => {
  const lost = await world.newPage();
  expectComplaints(lost, /status of 404/);
  await lost.goto('/p/default/nowhere');
  await lost.getByText('The dashboard has no page at /p/default/nowhere.').waitFor();
  expect(await lost.getByRole('main').count()).toBe(1);
  await lost.getByRole('link', { name: 'All clusters' }).click();
  await lost.getByRole('heading', { level: 1, name: 'Clusters' }).waitFor();
  await world.close(lost);
});

it('says on the page of a copy that its creation failed', async () => {
  const copying = await world.newPage();
  expectComplaints(copying, /status of 40[49] .*shop-staging/);
  await new Clusters(copying).open('shop');
  await new Mouse(copying).menu('More actions for shop', 'Create staging copy…');
  const ask = new Asking(copying, 'Create a staging copy of shop');
  await ask.dialog.getByLabel('Masking script').fill('DELETE FROM no_such_table;');
  await ask.confirm('Create copy');
  await copying
    .getByRole('heading', { level: 1, name: 'shop-staging was not created' })
    .waitFor({ timeout: 180_000 });
  await copying.getByRole('link', { name: 'View operation' }).waitFor();
  await world.close(copying);
});

it('offers a reload if an upgrade has removed a script of the open page', async () => {
  const stale = await world.newPage();
  const script = /\/assets\/dialogs-/;
  expectComplaints(stale, /\/assets\/dialogs-/);
  await stale.route(script, (route) => route.fulfill({ status: 404 }));
  await new Clusters(stale).open('shop', 'backups');
  const backUp = stale.getByRole('button', { name: 'Back up now' }).first();
  await backUp.click();
  await stale.getByText('If Mainstay was upgraded').waitFor();
  await stale.unroute(script);
  await stale.getByRole('button', { name: 'Reload' }).click();
  await backUp.click();
  await stale.getByRole('dialog', { name: 'Back up shop' }).waitFor();
  await world.close(stale);
});

it('keeps the header short on a phone', async () => {
  await page.setViewportSize({ width: 390, height: 844 });
  await new Clusters(page).idle();
  await quiet(page);
  expect((await tabs().boundingBox())?.y).toBeLessThan(130);
  await new Mouse(page).menu('More actions for shop', 'Back up now…');
  await page.getByRole('dialog', { name: 'Back up shop' }).waitFor();
});
