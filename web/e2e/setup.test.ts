import { expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { seededWorld } from './world';

const world = seededWorld();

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
  const items = { storages: { id: 'st_far', name: 'far', kind: 's3', location: 's3://far' }, notifiers: { id: 'nf_me', name: 'me', enabled: true } };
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
