import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { expectComplaints } from './complaints';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { PROTECTED } from './server';
import { advanced } from './tour/guide';
import { ownWorld, SHOTS } from './world';

const world = ownWorld('administrator', [PROTECTED]);

it('creates a cluster with its backups as they were chosen, although their storage is away, and goes on when it is back', async () => {
  const far = join(mkdtempSync(join(tmpdir(), 'mainstay-web-place-')), 'far');
  world.cli('storage', 'add', 'far', '--kind', 'local', '--path', far);
  rmSync(far, { recursive: true });
  writeFileSync(far, 'no directory');
  expect(() => world.cli('storage', 'check', 'far')).toThrow();

  const page = await world.newPage();
  await page.goto('/p/default/clusters/new?step=3&engine=valkey');
  await advanced(page);
  await page.getByRole('switch', { name: 'Require TLS' }).waitFor();
  await page.getByRole('switch', { name: /Point-in-time/, checked: true }).waitFor();
  await page.goto('/p/default/clusters/new?step=3&engine=postgres&version=15&mode=single');
  await page.getByRole('textbox', { name: 'Name' }).waitFor();
  expect(await page.getByRole('switch').count(), 'the options are under Advanced').toBe(0);
  await advanced(page);
  const pitr = page.getByRole('switch', { name: 'Point-in-time recovery (PITR)' });
  await expect.poll(() => pitr.isChecked()).toBe(true);
  await page.getByRole('textbox', { name: 'Name' }).fill('orders');
  await page.getByRole('combobox', { name: 'Daily backup at' }).click();
  await page.getByRole('option', { name: '05:00' }).click();
  // Its field lies over the input, and opens the list too.
  await page.getByRole('combobox', { name: 'Backup storage' }).click({ force: true });
  await page.getByRole('option', { name: 'far' }).click();
  await page.getByRole('option', { name: 'local' }).click();
  await page.keyboard.press('Escape');
  await page.getByText(/^far: the last check of this storage failed/).waitFor();
  const summary = page.getByRole('region', { name: 'Summary' });
  await summary.getByText(/^Backed up every day at 05:00 .* in far\.$/).waitFor();
  await summary.getByText('Point-in-time recovery to any second of the last 7 days.').waitFor();
  await page.screenshot({ path: join(SHOTS, 'create-away.png') });
  await page.getByRole('button', { name: 'Create cluster' }).click();

  const clusters = new Clusters(page);
  await clusters.status('Running').waitFor({ timeout: 180_000 });
  const [schedule, ...more] = JSON.parse(
    world.cli('schedule', 'list', 'orders', '--output', 'json'),
  ) as { times: string[]; storages: string[] }[];
  expect([schedule?.times, schedule?.storages, more]).toEqual([['05:00'], ['far'], []]);
  const recovery = page.getByRole('region', { name: 'Recovery' });
  await recovery
    .getByText(/^Point-in-time recovery has not started\. far: /)
    .waitFor({ timeout: 60_000 });
  await page.screenshot({ path: join(SHOTS, 'created-away.png') });

  rmSync(far);
  await recovery.getByText(/^The latest restore point is/).waitFor({ timeout: 180_000 });
  await recovery
    .getByText(/^Point-in-time recovery/)
    .waitFor({ state: 'detached', timeout: 60_000 });
  await world.close(page);
});

it('imports a dump, makes a masked copy of it and refreshes that, on a phone', async () => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--mode', 'single');
  const page = await world.newPage({ width: 390 });
  const [mouse, clusters] = [new Mouse(page), new Clusters(page)];
  await clusters.open('shop');
  await mouse.menu('More actions for shop', 'Import a dump…');
  const upload = new Asking(page, 'Import a dump into shop');
  // More than one part of the upload.
  const dump = `CREATE TABLE people (email text);\nCOPY people FROM stdin;\n${'ann@example.org\n'.repeat(40_000)}\\.\n`;
  await upload.dialog
    .locator('input[type=file]')
    .setInputFiles({ name: 'dump.sql', mimeType: 'text/plain', buffer: Buffer.from(dump) });
  await upload.button('Upload and check').click();
  await upload.button('Start import').click();
  await upload.dialog.getByText('Tables: 1. Rows: 40000.').waitFor({ timeout: 180_000 });
  await page.screenshot({ path: join(SHOTS, 'dump.png') });
  await upload.button('Close').first().click();
  await clusters.idle();

  // The dialog's preview may still be under way when the copy takes the name.
  expectComplaints(page, /409.*\/copy\?.*dry_run=true/);
  await mouse.menu('More actions for shop', 'Create staging copy…');
  const copy = new Asking(page, 'Create a staging copy of shop');
  await copy.dialog
    .getByRole('textbox', { name: 'Masking script' })
    .fill('UPDATE people SET email = NULL;');
  await copy.dialog
    .getByRole('combobox', { name: 'Data to copy' })
    .selectOption('The present data');
  await page.screenshot({ path: join(SHOTS, 'staging-copy.png') });
  await copy.confirm('Create copy');
  await page.getByRole('heading', { level: 1, name: /staging copy of shop/ }).waitFor();
  await clusters.status('Running').waitFor({ timeout: 180_000 });
  await clusters.idle();
  const counted = () => world.sql('shop-staging', 'select count(*), count(email) from people');
  expect(counted()).toBe('40000|0');

  world.sql('shop-staging', 'delete from people');
  await mouse.menu('More actions for shop-staging', 'Refresh copy…');
  const refresh = new Asking(page, 'Refresh shop-staging');
  await refresh.type('shop-staging');
  await refresh.confirm('Refresh copy');
  await page
    .getByRole('region', { name: /^Operation: Refresh copy/ })
    .getByText(/^Refreshed shop-staging/)
    .waitFor({ timeout: 180_000 });
  expect(counted()).toBe('40000|0');
  await world.close(page);
});

it('makes a copy that expires, changes its schedule, and creates a token for copies', async () => {
  world.cli('cluster', 'create', 'blog', '--engine', 'postgres', '--mode', 'single');
  world.cli('backup', 'create', 'blog');
  const page = await world.newPage();
  const mouse = new Mouse(page);
  const clusters = new Clusters(page);
  const choose = (name: string, option: string) =>
    page.getByRole('dialog').getByRole('combobox', { name }).selectOption(option);
  const shoot = async (name: string) => {
    for (const width of [390, 1440]) {
      await page.setViewportSize({ width, height: 900 });
      await page.screenshot({ path: join(SHOTS, `${name}-${width}.png`), animations: 'disabled' });
    }
  };
  await clusters.open('blog');
  await mouse.menu('More actions for blog', 'Create staging copy…');
  await page.getByText(/from its backup of/).waitFor();
  await choose('Plan', 'small');
  await choose('Expires', 'In 2 days');
  await shoot('copy-create');
  await new Asking(page, 'Create a staging copy of blog').confirm('Create copy');
  const card = page.getByRole('region', { name: 'Staging copy' });
  await card.getByText(/without a final backup/).waitFor();
  await clusters.status('Running').waitFor({ timeout: 180_000 });
  await shoot('copy-card');
  await card.getByRole('button', { name: 'Change expiry or refresh…' }).click();
  await choose('Expires', 'Never');
  await choose('Refresh', 'On chosen days and times');
  await shoot('copy-change');
  await new Asking(page, 'Expiry and refresh of blog-staging').confirm('Save');
  await card.getByText(/06:00/).waitFor();
  expect(
    JSON.parse(world.cli('cluster', 'show', 'blog-staging', '--output', 'json')),
  ).toMatchObject({ plan: 'small', copy: { expires_at: null } });

  await page.goto(`${world.base}/p/default/tokens`);
  await page.getByRole('button', { name: 'Create token' }).first().click();
  await page.getByRole('textbox', { name: 'Name', exact: true }).fill('ci');
  await page.getByRole('combobox', { name: 'Role in default' }).click();
  await page.getByRole('option', { name: /^limited/ }).click();
  await choose('Cluster to copy', 'blog');
  await page.getByRole('textbox', { name: 'Masking script' }).fill('SELECT 1;');
  await shoot('copy-token');
  await new Asking(page, 'Create token').button('Create token').click();
  await page.getByRole('button', { name: 'I have copied it' }).click();
  const row = page.getByRole('row').filter({ hasText: 'masked copies of blog' });
  await row.getByText('default').waitFor();
  await row.getByRole('button').last().click();
  await page.getByRole('menuitem', { name: 'Show limits' }).click();
  await page.getByText('blog-pr-').waitFor();
  await shoot('copy-limits');
  await world.close(page);
});
