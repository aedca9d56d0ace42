import { expect, it } from 'vitest';
import type { Cluster } from '../src/api/schema';
import { PROTECTED } from './server';
import { advanced } from './tour/guide';
import { expectComplaints, ownWorld } from './world';

const world = ownWorld('administrator', [PROTECTED]);

const saved = () =>
  (JSON.parse(world.cli('cluster', 'show', 'shop', '--output', 'json')) as Cluster)
    .maintenance_window;

it('preselects patches in the wizard, and changes the window in the settings', async () => {
  const page = await world.newPage();
  await page.goto(
    '/p/default/clusters/new?engine=postgres&version=15&mode=single&step=3&name=shop',
  );
  await page.getByText(/^Updates may restart the nodes during sun 03:00-05:00/).waitFor();
  await advanced(page);
  expect(await page.getByRole('switch', { name: 'Auto-upgrade' }).isChecked()).toBe(true);
  await page.getByRole('button', { name: 'Create cluster' }).click();
  await page.waitForURL(/\/clusters\/shop/);
  expect(saved()).toMatchObject({
    window: 'sun 03:00-05:00',
    auto_upgrade: true,
    weekly_restart: false,
  });

  await page.goto('/p/default/clusters/shop/settings');
  const card = page.getByRole('region', { name: 'Maintenance', exact: true });
  const days = card.getByRole('textbox', { name: 'Days and times' });
  const save = card.getByRole('button', { name: 'Save maintenance' });
  await card.getByText('Next window:').waitFor();
  expectComplaints(page, /status of 422/);
  await days.fill('someday');
  await save.click();
  await card.getByText(/is not a valid window/).waitFor();

  await days.fill('Saturday 23:00 – 1:00');
  await card.getByRole('textbox', { name: 'Zone of the window' }).fill('Europe/Berlin');
  await save.click();
  await expect.poll(() => days.inputValue(), { timeout: 15_000 }).toBe('sat 23:00-01:00');
  expect(saved()).toMatchObject({
    window: 'sat 23:00-01:00',
    time_zone: 'Europe/Berlin',
    auto_upgrade: true,
  });

  await card.getByRole('switch', { name: /^Maintenance window/ }).press('Space');
  await save.click();
  await card.getByText('Next window:').waitFor({ state: 'hidden' });
  expect(saved()).toBeUndefined();
  await world.close(page);
});
