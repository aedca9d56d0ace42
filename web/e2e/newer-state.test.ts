import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { beforeAll, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { expectComplaints, GONE, ownWorld, quiet, saw, until } from './world';

const world = ownWorld();
const scratch = mkdtempSync(join(tmpdir(), 'mainstay-state-'));
/** How long the page may take to show what the server already has. */
const SOON = { timeout: 20_000 };

const json = <T>(...args: string[]) => JSON.parse(world.cli(...args, '--output', 'json')) as T;

beforeAll(() => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--mode', 'single');
  world.sql(
    'shop',
    'create table orders (id int primary key); insert into orders select generate_series(1, 50)',
  );
  world.cli('backup', 'create', 'shop');
});

async function openLive(path: string): Promise<Page> {
  const page = await world.newPage();
  await page.goto(`/p/default/${path}`);
  await page.getByRole('button', { name: /^Connection: Live/ }).waitFor();
  return page;
}

/** Holds back the responses to these requests until their operations have ended, and their events have arrived. */
async function delayUntilEnded(page: Page, url: RegExp) {
  await page.route(url, async (route) => {
    const request = route.request();
    if (request.method() !== 'POST' || request.url().includes('dry_run')) return route.continue();
    const response = await route.fetch();
    const { id } = (await response.json()) as { id: string };
    await until(async () => {
      const operation = await page.request.get(`/api/v1/operations/${id}`);
      return Boolean(saw((await operation.json()) as { finished_at?: string }).finished_at);
    });
    await page.waitForTimeout(1500);
    await route.fulfill({ response });
  });
}

it('restores deleted rows although each response arrives after its operation has ended', async () => {
  world.sql('shop', 'delete from orders where id > 47');
  const page = await openLive('clusters/shop/backups?restore=newest');
  await page.getByRole('radio', { name: 'Single tables, deleted rows or keys' }).check();
  await page.getByRole('button', { name: 'Choose tables…' }).click();
  await page.getByRole('button', { name: 'Open backup' }).click();
  await page.getByRole('button', { name: 'Restore deleted rows…' }).click({ timeout: 120_000 });
  await delayUntilEnded(page, /missing-rows/);
  const rows = new Asking(page, 'Restore deleted rows');
  await rows.dialog.getByLabel('Tables').click();
  await page.getByRole('option', { name: 'public.orders' }).click();
  await rows.dialog.getByText('The live tables get the rows').click();
  await rows.button('Count missing rows').click();
  await rows.button('Add 3 rows').click({ timeout: 30_000 });
  await rows.dialog.getByText('Added 3 rows.').waitFor();
  expect(world.sql('shop', 'select count(*) from orders')).toBe('50');
  await world.close(page);
});

it('shows a backup as finished although its response says that it is queued', async () => {
  const page = await openLive('clusters/shop');
  await delayUntilEnded(page, /\/clusters\/shop\/backups/);
  await page.getByRole('button', { name: 'Back up now' }).first().click();
  await new Asking(page, 'Back up shop').confirm('Back up now');
  const bar = page.getByRole('region', { name: /^Operation: Back/ });
  await bar.getByRole('button', { name: 'Close' }).waitFor(SOON);
  expect(await page.getByText(/waiting in the queue/i).count()).toBe(0);
  await world.close(page);
});

it('shows the new password after a rotation', async () => {
  const page = await openLive('clusters/shop');
  await page.getByRole('button', { name: 'Show password' }).click();
  await page.getByText('Viewing it is logged').waitFor();
  const snippet = page.getByRole('textbox', { name: 'URL snippet' });
  const before = await snippet.inputValue();
  world.cli('cluster', 'rotate', 'shop', '--yes');
  const { password } = json<{ password: string }>('cluster', 'credentials', 'shop');
  expect(before).not.toContain(password);
  await expect.poll(() => snippet.inputValue(), SOON).toContain(password);
  await world.close(page);
});

it('says that the recovery kit is out of date', async () => {
  world.cli('backup', 'control-plane', '--save-kit', join(scratch, 'recovery.kit'));
  const page = await openLive('recovery');
  await page.getByText(/The recovery kit was saved at/).waitFor();
  world.cli('storage', 'add', 'second', '--kind', 'local', '--path', join(scratch, 'second'));
  await page.getByText(/is out of date: .* the storage second\./).waitFor(SOON);
  expect(await page.getByText(/The recovery kit was saved at/).count()).toBe(0);
  await world.close(page);
});

it('shows a change from before the stream has opened', async () => {
  const page = await world.newPage();
  let isChanged = false;
  await page.route('**/api/v1/events?*', async (route) => {
    await until(async () => isChanged);
    await route.continue();
  });
  const schedule = (name: string) =>
    page.getByRole('button', { name: `More actions for the schedule ${name}` });
  await page.goto('/p/default/clusters/shop/backups');
  await schedule('default').waitFor();
  await quiet(page);
  world.cli('schedule', 'set', 'shop', '--name', 'unseen', '--days', 'sun');
  // The server would still send a change of the last moment.
  await page.waitForTimeout(1000);
  isChanged = true;
  // The list's own polling would take 30 s.
  await schedule('unseen').waitFor({ timeout: 10_000 });
  await world.close(page);
});

it('polls while only the stream is blocked', async () => {
  const page = await world.newPage();
  expectComplaints(page, ...GONE);
  await page.route('**/api/v1/events?*', (route) => route.abort('connectionrefused'));
  await new Clusters(page).open('shop');
  await page.getByRole('button', { name: 'Connection: Every few seconds' }).waitFor(SOON);
  world.cli('cluster', 'protect', 'shop', 'on');
  await page.getByText('cannot be stopped or deleted').waitFor(SOON);
  await world.close(page);
});

it('cancels a throttled backup at once, and says so in its drawer', async () => {
  // At the lowest bandwidth, the upload takes two minutes.
  world.sql(
    'shop',
    'create table noise as select gen_random_uuid() from generate_series(1, 600000)',
  );
  world.cli('storage', 'set', 'local', '--bandwidth', '100kB/s');
  const page = await openLive('clusters/shop');
  await delayUntilEnded(page, /\/cancel/);
  await page.getByRole('button', { name: 'Back up now' }).first().click();
  await new Asking(page, 'Back up shop').confirm('Back up now');
  const bar = page.getByRole('region', { name: /^Operation: Back/ });
  await bar.getByText(/waiting for the storage/i).waitFor();
  await bar.getByRole('button', { name: 'Details' }).click();
  const drawer = page.getByRole('dialog');
  const answered = page.waitForResponse(/\/cancel/, { timeout: 40_000 });
  await drawer.getByRole('button', { name: 'Cancel and undo' }).click();
  await answered;
  await page.waitForTimeout(500);
  await drawer.getByRole('status', { name: 'Cancelled' }).waitFor(SOON);
  await world.close(page);
});

it('undoes no change that arrives while a form is open', async () => {
  world.cli(
    'schedule',
    'set',
    'shop',
    '--name',
    'shared',
    '--days',
    'sun',
    '--retention-days',
    '7',
  );
  const page = await openLive('clusters/shop/backups');
  await page.getByRole('button', { name: 'Edit the schedule shared' }).click();
  const form = new Asking(page, 'Edit the schedule shared');
  await form.dialog.getByLabel('Latest backups to keep').fill('5');
  world.cli(
    'schedule',
    'set',
    'shop',
    '--name',
    'shared',
    '--days',
    'sun',
    '--retention-days',
    '90',
  );
  await expect.poll(() => form.dialog.getByLabel('Keep for').inputValue(), SOON).toMatch(/^90/);
  await form.confirm('Save schedule');
  const schedules = json<{ name: string; retention: object }[]>('schedule', 'list', 'shop');
  expect(schedules.find(({ name }) => name === 'shared')?.retention).toMatchObject({
    days: 90,
    keep_last: 5,
  });
  await world.close(page);
});

it('keeps the edits of an allow-list that another user changes', async () => {
  const page = await openLive('clusters/shop/access');
  await page.getByRole('textbox', { name: 'Address or range' }).fill('203.0.113.0/24');
  await page.keyboard.press('Enter');
  world.cli('cluster', 'allow', 'shop', '--add', '127.0.0.0/8', '--yes');
  await page.getByRole('button', { name: 'Remove 127.0.0.0/8' }).waitFor(SOON);
  await page.getByRole('button', { name: 'Review and apply (1 change)' }).click();
  await new Asking(page, 'Change who may connect to shop').confirm('Apply 1 change');
  const saved = () =>
    json<{ allow_list: { cidr: string }[] }>('cluster', 'show', 'shop').allow_list.map(
      ({ cidr }) => cidr,
    );
  await expect.poll(saved, SOON).toEqual(['127.0.0.0/8', '203.0.113.0/24']);
  await world.close(page);
});

it('follows a change of the own role', async () => {
  const page = await world.joinAs('viewer');
  await page.goto('/p/default/clusters/shop/access');
  await page.getByRole('table', { name: 'Addresses that may connect' }).waitFor();
  world.cli('member', 'role', 'viewer@example.org', 'admin', '--yes');
  await page.getByRole('textbox', { name: 'Address or range' }).waitFor(SOON);
  await world.close(page);
});
