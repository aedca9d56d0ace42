import { expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { seededWorld } from './world';

const world = seededWorld();

it('groups the findings, leads to their remedies, and accepts one on purpose', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  const card = page.getByRole('region', { name: 'Production readiness' });
  const finding = (name: string) => card.getByRole('listitem', { name, exact: true });
  const show = async () => {
    await clusters.list();
    await card.getByRole('button', { name: 'Show findings' }).click();
  };
  await show();
  const oneHost = finding('The loss of one host stops the cluster');
  const sessions = oneHost.getByRole('listitem', { name: 'sessions' });
  await sessions.waitFor();
  expect(await oneHost.getByRole('listitem').count()).toBe(2);
  expect(await oneHost.getByRole('link', { name: 'Help' }).getAttribute('href')).toBe('/docs/run/doctor#no_host_failover');
  expect(await card.innerText()).not.toMatch(/`|\bmainstay [a-z]| --[a-z]/);

  await sessions.getByRole('button', { name: 'Accept…' }).click();
  const ask = new Asking(page, 'Accept this finding');
  await ask.dialog.getByRole('textbox', { name: 'Reason' }).fill('only a cache');
  await ask.button('Accept').click();
  const accepted = finding('Accepted: The loss of one host stops the cluster');
  await accepted.getByText(/only a cache/).waitFor();
  expect(await oneHost.getByRole('listitem').count()).toBe(1);
  await accepted.getByRole('button', { name: 'Reopen' }).click();
  await sessions.waitFor();

  const kit = finding('Recovery kit not saved, or out of date');
  await kit.getByRole('link', { name: 'Export kit' }).click();
  const exporting = new Asking(page, 'Export the recovery key');
  expect(await exporting.dialog.getByRole('checkbox').isChecked()).toBe(true);
  await exporting.button('Export').click();
  await page.getByRole('button', { name: 'I have saved it' }).click();
  await show();
  await oneHost.waitFor();
  expect(await kit.count()).toBe(0);
  await world.close(page);
});

it('does not repeat the findings on the pages of a cluster', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  const repeated = page.getByText(/if it fails, the cluster is down/i);
  await clusters.open('kept');
  await page.getByRole('region', { name: 'Protection' }).waitFor();
  expect(await repeated.count()).toBe(0);
  await clusters.open('kept', 'nodes');
  await page.getByRole('button', { name: 'Topology' }).waitFor();
  expect(await repeated.count()).toBe(0);
  await world.close(page);
});
