import { join } from 'node:path';
import { expect, it } from 'vitest';
import { expectComplaints } from './complaints';
import { ownWorld, SHOTS } from './world';

const world = ownWorld();

it('creates a cluster of a version that must be installed first, once its vulnerabilities are accepted', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 409 .*\/clusters\?.*dry_run/);
  await page.goto('/p/default/clusters/new?engine=valkey');
  await page.getByRole('combobox', { name: 'Version of Valkey' }).click();
  await page.getByRole('option', { name: /^9\.[\d.]+ \([\d.]+.MB download\)$/ }).click();
  await page.screenshot({ path: join(SHOTS, 'install-wizard.png') });
  await page.getByRole('button', { name: 'Continue' }).click();
  await page.getByRole('button', { name: 'Continue' }).click();
  await page.getByRole('textbox', { name: 'Name' }).fill('fresh');
  const list = page.getByRole('region', { name: 'Known vulnerabilities' });
  const create = page.getByRole('button', { name: 'Create cluster' });
  await list.getByRole('listitem').getByText('CVE-2026-63639').waitFor();
  expect(await create.isDisabled()).toBe(true);
  await list.getByRole('checkbox').check();
  const summary = page.getByRole('region', { name: 'Summary' });
  await summary.getByText(/^Accepted vulnerabilities: .*CVE-2026-63639/).waitFor();
  await summary.getByText(/will be installed first/).waitFor();
  await create.click();
  await page.waitForURL(/clusters\/fresh/);
  await page
    .getByRole('main')
    .getByText('Running', { exact: true })
    .first()
    .waitFor({ timeout: 120_000 });
  await expect.poll(() => page.getByText(/^Valkey 9\./).count()).toBeGreaterThan(0);
  await world.close(page);
});

it('installs what an upgrade lacks from its dialog', async () => {
  world.cli('cluster', 'create', 'older', '--engine', 'redis', '--version', '7.0');
  const page = await world.newPage();
  expectComplaints(page, /409.*\/upgrade\?/);
  await page.goto('/p/default/clusters/older');
  await page.getByRole('button', { name: /^More/ }).first().click();
  await page.getByRole('menuitem', { name: 'Upgrade…' }).click();
  await page.getByPlaceholder('Choose a version').click();
  await page.getByRole('option', { name: /^8\./ }).first().click();
  await page.getByRole('button', { name: /^Install Redis 8\./ }).waitFor();
  await page.screenshot({ path: join(SHOTS, 'install-upgrade.png') });
  await page.getByRole('button', { name: /^Install Redis 8\./ }).click();
  await page.getByRole('button', { name: 'Restart with new version' }).click({ timeout: 120_000 });
  await page
    .getByText(/^Redis 8\./)
    .first()
    .waitFor({ timeout: 60_000 });
  expect(world.cli('cluster', 'show', 'older')).toMatch(/redis 8\.[\d.]+ \(build \w+\)/);
  await world.close(page);
});
