import { expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { seededWorld } from './world';

const world = seededWorld();

it('groups the findings, leads to their remedies, and accepts one on purpose', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  const card = page.getByRole('region', { name: 'Production readiness' });
  const finding = (name: string) => card.getByRole('listitem', { name, exact: true });
  await clusters.checklist();
  const untested = finding('Restore not tested yet');
  const sessions = untested.getByRole('listitem', { name: 'sessions' });
  await untested.locator('summary').click();
  await sessions.waitFor();
  expect(await untested.getByRole('listitem').count()).toBe(2);
  expect(await untested.getByRole('link', { name: 'Help' }).getAttribute('href')).toBe(
    '/docs/run/doctor#restore_not_tested',
  );
  expect(await card.innerText()).not.toMatch(/`|\bmainstay [a-z]| --[a-z]/);

  await sessions.getByRole('button', { name: 'Accept…' }).click();
  const ask = new Asking(page, 'Accept this finding');
  await ask.dialog.getByRole('textbox', { name: 'Reason' }).fill('only a cache');
  await ask.button('Accept').click();
  const accepted = finding('Accepted: Restore not tested yet');
  await accepted.locator('summary').click();
  await accepted.getByText(/only a cache/).waitFor();
  expect(await untested.getByRole('listitem').count()).toBe(1);
  await accepted.getByRole('button', { name: 'Reopen' }).click();
  await sessions.waitFor();

  await card.getByRole('button', { name: 'Hide findings' }).click();
  await page.reload();
  await card.getByRole('button', { name: 'Show findings' }).waitFor();
  expect(await untested.count()).toBe(0);
  await world.close(page);
});

it('leads to point-in-time recovery, and shows the command of a finding that it does not know', async () => {
  const page = await world.newPage();
  await page.route('**/api/v1/doctor?*', async (route) => {
    const report = (await (await route.fetch()).json()) as { findings: object[] };
    const later = {
      code: 'no_teapot',
      state: 'open',
      title: 'No teapot',
      remedy: 'Add one.',
      object_kind: 'installation',
      count: 1,
      objects: [{ name: 'installation', detail: 'none', command: 'mainstay teapot add' }],
    };
    await route.fulfill({ json: { ...report, findings: [later, ...report.findings] } });
  });
  await new Clusters(page).checklist();
  expect(
    await page.getByRole('listitem', { name: 'No teapot' }).getByRole('textbox').inputValue(),
  ).toBe('mainstay teapot add');
  const pitr = page.getByRole('listitem', { name: 'Point-in-time recovery is off' });
  await pitr.locator('summary').click();
  await pitr.getByRole('link', { name: 'Enable PITR' }).click();
  await page.getByRole('button', { name: 'Enable PITR…' }).waitFor();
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
