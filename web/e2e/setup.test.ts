import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Page } from 'playwright-core';
import { beforeAll, expect, it, onTestFinished } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { ownWorld } from './world';

const world = ownWorld();

beforeAll(() => {
  world.cli('cluster', 'create', 'kept', '--engine', 'valkey', '--mode', 'single');
});

const step = (page: Page, name: string) =>
  page
    .getByRole('region', { name: 'Production readiness' })
    .getByRole('listitem', { name, exact: true });

/** Opens a later step of the checklist, and follows its link. */
async function follow(page: Page, title: string, link: string) {
  await new Clusters(page).checklist();
  await step(page, title).locator('summary').click();
  await step(page, title).getByRole('link', { name: link, exact: true }).click();
}

it('generates the secret of a webhook that is given none, and shows it once', async () => {
  const page = await world.newPage();
  // Only what the form sends is of interest, so the channel is not added.
  let sent: { secret?: string; events?: string[] } = {};
  await page.route('**/api/v1/notifiers?*', (route) => {
    if (route.request().method() !== 'POST') return route.fallback();
    sent = route.request().postDataJSON() as typeof sent;
    return route.fulfill({
      status: 201,
      contentType: 'application/json',
      body: JSON.stringify({ id: 'nf_chat', name: 'chat' }),
    });
  });
  await follow(page, 'No one is notified of alerts', 'Add channel');
  const ask = new Asking(page, /^Add/);
  await ask.dialog.getByRole('textbox', { name: 'Name' }).fill('chat');
  await ask.dialog.getByRole('textbox', { name: 'Address' }).fill('https://chat.example.com/hook');
  await ask.button('Add channel').click();
  const shown = new Asking(page, 'Secret of chat');
  await shown.dialog.waitFor();
  expect(sent.events).toEqual(['problems']);
  expect(sent.secret).toMatch(/^[0-9a-f]{40}$/);
  expect(await shown.dialog.innerHTML()).toContain(sent.secret);
  await world.close(page);
});

it('opens the first step, which leads to its dialog', async () => {
  const page = await world.newPage();
  await new Clusters(page).checklist();
  await step(page, 'No off-site backup storage').getByRole('link', { name: 'Add storage' }).click();
  await new Asking(page, 'Add storage').confirm('Cancel');
  expect(page.url()).not.toContain('open');
  await world.close(page);
});

it('asks an administrator for the recovery kit alone, until it is saved', async () => {
  const page = await world.newPage();
  const kit = 'Recovery kit not saved, or out of date';
  const mark = page
    .getByRole('navigation', { name: 'Main' })
    .getByRole('link', { name: /^Recovery kit.*not saved/ });
  await follow(page, kit, 'Save recovery kit');
  await new Asking(page, 'Save the recovery kit').button('Continue').click();
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('button', { name: 'Download recovery kit' }).click(),
  ]);
  expect(download.suggestedFilename()).toBe('recovery.kit');
  await mark.waitFor();
  await page.getByRole('button', { name: 'I have saved it' }).click();
  await page.getByText(/^The recovery kit was saved/).waitFor();
  await mark.waitFor({ state: 'detached' });

  const exportKit = page.getByRole('button', { name: 'Export project kit…' });
  expect(await exportKit.count()).toBe(0);
  await page.getByText('Keys of the project default').click();
  await exportKit.waitFor();

  await new Clusters(page).checklist();
  await step(page, 'No off-site backup storage').waitFor();
  expect(await page.getByRole('listitem', { name: /kit not saved/ }).count()).toBe(0);
  await world.close(page);
});

it('offers an owner the project kit', async () => {
  const page = await world.joinAs('owner');
  await page.goto('/p/default/recovery');
  await page.getByText(/^No project kit exported/).waitFor();
  await page.getByRole('button', { name: 'Export project kit…' }).click();
  const ask = new Asking(page, 'Export the project kit');
  expect(await ask.dialog.getByRole('checkbox').isChecked()).toBe(true);
  await ask.button('Export').click();
  await page.getByRole('button', { name: 'I have saved it' }).click();
  await page.getByText(/^The key of this project was exported/).waitFor();
  await world.close(page);
});

it('adds a heartbeat by its address alone', async () => {
  const monitor = createServer((_, response) => response.end());
  await once(monitor.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void monitor.close());
  const page = await world.newPage();
  const title = 'No one is notified if Mainstay is down';
  await follow(page, title, 'Add heartbeat');
  const ask = new Asking(page, 'Add a heartbeat');
  await ask.dialog
    .getByRole('textbox', { name: 'Address' })
    .fill(`http://127.0.0.1:${(monitor.address() as AddressInfo).port}/ping`);
  await ask.confirm('Add heartbeat');
  await page.getByText('A heartbeat every minute').waitFor();
  await new Clusters(page).checklist();
  await step(page, 'No off-site backup storage').waitFor();
  expect(await step(page, title).count()).toBe(0);
  await world.close(page);
});
