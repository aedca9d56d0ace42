import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { beforeAll, describe, expect, it } from 'vitest';
import { Asking } from './pages/clusters';
import { ownWorld, SHOTS, saw, until } from './world';

const world = ownWorld();

let page: Page;
const card = () => page.getByRole('region', { name: 'Group shop', exact: true });

describe('a group', () => {
  beforeAll(async () => {
    world.cli('cluster', 'create', 'kept', '--engine', 'postgres', '--mode', 'single');
    world.cli('cluster', 'create', 'sessions', '--engine', 'valkey', '--mode', 'single');
    page = await world.newPage();
    await page.goto('/p/default/groups');
  });

  it('is made of two clusters', async () => {
    await page.getByRole('button', { name: 'Create group' }).click();
    const ask = new Asking(page, 'Create group');
    await ask.dialog.getByRole('textbox', { name: 'Name' }).fill('shop');
    await ask.dialog.getByRole('checkbox', { name: 'kept' }).check();
    await ask.dialog.getByRole('checkbox', { name: 'sessions' }).check();
    await ask.confirm('Create group');
    await card().getByText('No schedule: the group is backed up only manually.').waitFor();
  });

  it('keeps at least two members', async () => {
    await card().getByRole('button', { name: 'More actions for shop' }).click();
    await page.getByRole('menuitem', { name: 'Edit members…' }).click();
    const ask = new Asking(page, 'Members of shop');
    await ask.dialog.getByRole('checkbox', { name: 'sessions' }).uncheck();
    await ask.dialog.getByText('Choose at least two clusters.').waitFor();
    await ask.dialog.getByText('sessions is removed.').waitFor();
    expect(await ask.button('Set members').isDisabled()).toBe(true);
    await ask.button('Cancel').click();
    await ask.dialog.waitFor({ state: 'detached' });
  });

  it('has a schedule set, shown with its next run, paused and removed', async () => {
    // Not one that comes while the test runs, as the schedule would make a backup.
    const hour = (await page.evaluate(() => new Date().getHours())) < 12 ? '18:00' : '06:00';
    await card().getByRole('button', { name: 'Add schedule' }).click();
    await page.waitForURL(/schedule=/);
    const ask = new Asking(page, 'Add a schedule to shop');
    await ask.dialog.getByRole('textbox', { name: 'Name' }).fill('nightly');
    await ask.dialog
      .getByRole('group', { name: 'Hours' })
      .getByRole('button', { name: hour })
      .click();
    await until(
      async () =>
        saw(
          await ask.dialog.getByRole('region', { name: 'Preview' }).getByRole('listitem').count(),
        ) === 5,
    );
    await ask.confirm('Save schedule');
    const row = card().getByRole('listitem').filter({ hasText: 'nightly' });
    await row.getByText(`every day at 03:00, ${hour}`).waitFor();
    await row.getByText(/next in/).waitFor();
    // The schedules of its members stay their own, and their pages as they were.
    await page.goto('/p/default/clusters/kept/backups');
    await page
      .getByRole('region', { name: 'Schedules', exact: true })
      .getByText('every day at 03:00')
      .waitFor();
    expect(await page.getByText('nightly').count()).toBe(0);
    await page.goto('/p/default/groups');
    await row
      .getByRole('button', { name: 'More actions for the schedule nightly of shop' })
      .click();
    await page.getByRole('menuitem', { name: 'Pause' }).click();
    await row.getByRole('status', { name: 'Paused' }).waitFor();
    await row.getByRole('button', { name: 'Edit the schedule nightly of shop' }).click();
    const edit = new Asking(page, 'Edit the schedule nightly');
    await edit.dialog
      .getByRole('group', { name: 'Hours' })
      .getByRole('button', { name: hour })
      .click();
    await edit.confirm('Save schedule');
    await row.getByText(/every day at 03:00(?!, \d\d:)/i).waitFor();
    await row
      .getByRole('button', { name: 'More actions for the schedule nightly of shop' })
      .click();
    await page.getByRole('menuitem', { name: 'Remove…' }).click();
    const remove = new Asking(page, 'Remove the schedule nightly');
    await remove.dialog.getByText('no longer back up the group shop').waitFor();
    await remove.confirm('Remove schedule');
    await row.waitFor({ state: 'detached' });
  });

  it('is backed up as a whole', async () => {
    world.cli('schedule', 'set', '--group', 'shop', '--name', 'weekly', '--days', 'sun');
    await card()
      .getByRole('listitem')
      .filter({ hasText: 'weekly' })
      .getByText('Sun at 03:00')
      .waitFor();
    await card().getByRole('button', { name: 'Back up group now, shop' }).click();
    await new Asking(page, 'Back up shop').confirm('Back up group now');
    await card()
      .getByText(/^The latest restore point of the group is/)
      .waitFor({ timeout: 120_000 });
    for (const name of ['kept', 'sessions'])
      await card()
        .getByRole('img', { name: new RegExp(`^${name}, .*: backed up$`) })
        .waitFor();
    await page.screenshot({ path: join(SHOTS, 'group.png'), fullPage: true });
  });
});
