import type { Locator, Page } from 'playwright-core';
import { expect, it } from 'vitest';
import type { Operation } from '../src/api/schema';
import { go } from './tour/guide';
import { earlier, stage } from './tour/responses';
import { quiet, seededWorld, SHOTS } from './world';

const world = seededWorld();

const isCutOff = (element: Locator) =>
  element.evaluate(({ scrollWidth, clientWidth }) => scrollWidth > clientWidth);

const running: Operation = {
  id: 'op_staged',
  kind: 'migrate',
  cluster: 'kept',
  status: 'running',
  percent: 40,
  sentence: '',
  steps: [{ name: 'copy', title: 'Copy the data', status: 'running', started_at: earlier }],
  output: null,
  point_of_no_return_passed: false,
  requested_by: 'user:ada@example.org',
  created_at: earlier,
};

/** Opens a page of the cluster `kept`, whose only operation is made up. */
async function openWith(operation: Operation, path = ''): Promise<Page> {
  const page = await world.newPage();
  const operations = () => ({ items: [operation] });
  await stage({ [`operations/${operation.id}`]: operation }, { operations })(page);
  await page.goto(`/p/default/clusters/kept${path}`);
  return page;
}

it('offers the cutover of a live migration once, and as a button', async () => {
  const command = 'mainstay migration cutover kept';
  const page = await openWith({
    ...running,
    sentence: `the cluster follows the source, 0 MB behind; when you are ready: ${command}`,
    actions: [{ kind: 'cut_over', command, cluster: 'kept' }],
    cutover: { is_offered: true },
  });
  // The link in the cluster's banner opens the dialog.
  await page.getByRole('link', { name: 'Cut over' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('button', { name: 'Cut over' }).waitFor();
  await page.screenshot({ path: `${SHOTS}/cutover.png` });
  expect(await dialog.getByRole('link').allInnerTexts()).not.toContain('Cut over');
  expect(await dialog.innerText()).not.toContain('When you cut over');
  await world.close(page);
});

it('links to no control that is already in view', async () => {
  const retry = `mainstay operation retry ${running.id}`;
  const settings = 'mainstay cluster settings kept';
  const stuck: Operation = {
    ...running,
    kind: 'configure',
    status: 'stuck',
    sentence: `see ${settings}`,
    actions: [{ kind: 'change_settings', command: settings, cluster: 'kept' }],
    failure: `it is stuck; to try again, run ${retry}`,
    failure_actions: [{ kind: 'retry_operation', command: retry, target: running.id }],
  };
  const page = await openWith(stuck);
  const bar = page.getByRole('region', { name: /^Operation: / });
  await bar.getByRole('link', { name: 'Settings' }).click();
  await page.waitForURL(/\/settings$/);
  await quiet(page);
  expect.soft(await bar.getByRole('link').allInnerTexts()).toEqual([]);
  await bar.getByRole('button', { name: 'Details' }).click();
  const drawer = page.getByRole('dialog');
  await drawer.getByRole('button', { name: 'Retry step' }).waitFor();
  expect(await drawer.getByRole('link').allInnerTexts()).not.toContain('Retry step');
  await world.close(page);
});

it('shows the whole chosen backup, and folds the steps of the restore', async () => {
  const description = 'before the prices of the winter catalogue were imported for all shops';
  world.cli('backup', 'create', 'kept', '--description', description);
  const page = await world.newPage({ width: 1280 });
  await page.goto('/p/default/clusters/kept/backups?restore=newest');
  await page.getByRole('textbox', { name: 'Name of the new cluster' }).fill('restored');
  const plan = page.getByRole('region', { name: 'Plan' });
  const when = page.getByRole('region', { name: 'When' });
  await plan.getByText(/^Steps/).waitFor();
  for (const width of [1280, 390]) {
    await page.setViewportSize({ width, height: 900 });
    await quiet(page);
    await page.screenshot({ path: `${SHOTS}/restore-choice-${width}.png` });
    expect.soft(await isCutOff(when.locator('input[aria-haspopup]').first())).toBe(false);
    expect.soft(await when.innerText()).toContain(description);
  }
  expect(await plan.getByText('Record the addresses').isVisible()).toBe(false);
  await world.close(page);
});

const PAGES_WITH_TABLES = [
  ...['nodes', 'backups', 'databases', 'users', 'audit'].map((tab) => `clusters/kept/${tab}`),
  ...'clusters backups groups storages hosts operations?show=all audit members tokens'.split(' '),
];

it('cuts off no column on the screen of a laptop', async () => {
  const page = await world.newPage();
  await page.goto('/p/default/clusters');
  const cut: string[] = [];
  let tables = 0;
  for (const path of PAGES_WITH_TABLES) {
    await go(path)(page);
    for (const width of [1280, 1300, 1440]) {
      await page.setViewportSize({ width, height: 900 });
      for (const table of await page.getByRole('table').all()) {
        tables += 1;
        if (await isCutOff(table.locator('..'))) cut.push(`${path} at ${width}`);
      }
    }
  }
  expect(tables).toBeGreaterThan(20);
  expect(cut).toEqual([]);
  await world.close(page);
});
