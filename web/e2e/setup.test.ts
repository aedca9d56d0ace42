import { beforeAll, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { ownWorld } from './world';

const world = ownWorld();

beforeAll(() => {
  world.cli('cluster', 'create', 'kept', '--engine', 'valkey', '--mode', 'single');
});

it('generates the secret of a webhook that is given none, and shows it once', async () => {
  const page = await world.newPage();
  await new Clusters(page).list();
  // Only what the form sends is of interest: the channel would end the set-up of the next test.
  let sent: { secret?: string; events?: string[] } = {};
  await page.route('**/api/v1/notifiers?*', (route) => {
    if (route.request().method() !== 'POST') return route.fallback();
    sent = route.request().postDataJSON() as typeof sent;
    return route.fulfill({ status: 201, contentType: 'application/json', body: JSON.stringify({ id: 'nf_chat', name: 'chat' }) });
  });
  await page.getByRole('region', { name: 'Set up' }).getByRole('button', { name: 'Add channel' }).click();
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

it('asks for the control-plane kit until it is downloaded', async () => {
  const page = await world.newPage();
  await page.goto('/p/default/recovery');
  const card = page.getByRole('region', { name: 'Mainstay’s own backups' });
  await card.getByText(/^The control-plane kit is not saved/).waitFor();
  await card.getByRole('button', { name: 'Save control-plane kit…' }).click();
  await new Asking(page, 'Export the control-plane kit').button('Export').click();
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Download control-plane kit' }).click()]);
  expect(download.suggestedFilename()).toBe('control-plane.kit');
  await page.getByRole('button', { name: 'I have saved it' }).click();
  await card.getByText(/^Control-plane kit saved/).waitFor();
  await world.close(page);
});

it('leads to what is left to set up, and is gone when that is done', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  await clusters.list();
  const list = page.getByRole('region', { name: 'Set up' });
  await list.getByRole('listitem').filter({ hasText: 'Create a cluster' }).getByRole('img', { name: 'Done' }).waitFor();
  for (const [button, dialog] of [['Add storage', 'Add storage'], ['Export key', 'Export the recovery key'], ['Add channel', /^Add/]] as const) {
    await list.getByRole('button', { name: button }).click();
    const ask = new Asking(page, dialog);
    await ask.button('Cancel').click();
    await ask.dialog.waitFor({ state: 'detached' });
    expect(page.url()).not.toContain('open');
    await clusters.list();
  }
  // All of it done, as a server would tell it.
  const items = { storages: { id: 'st_far', name: 'far', kind: 's3', location: 's3://far', offsite: true }, notifiers: { id: 'nf_me', name: 'me', enabled: true } };
  for (const [noun, item] of Object.entries(items)) {
    await page.route(`**/api/v1/${noun}?*`, (route) => route.fulfill({ contentType: 'application/json', body: JSON.stringify({ items: [item] }) }));
  }
  await page.route('**/api/v1/projects/default*', async (route) => {
    const answer = await route.fetch();
    await route.fulfill({ response: answer, body: JSON.stringify({ ...((await answer.json()) as object), recovery_key_exported: true }) });
  });
  await page.reload();
  await clusters.row('kept').waitFor();
  await list.waitFor({ state: 'detached' });
  await world.close(page);
});
