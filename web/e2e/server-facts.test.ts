import { beforeAll, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { expectComplaints, ownWorld, quiet, SHOTS } from './world';

const world = ownWorld();

beforeAll(() => {
  world.cli('cluster', 'create', 'pg-main', '--engine', 'postgres', '--mode', 'single');
});

it('shows the login that the server has, also to a viewer', async () => {
  const page = await world.joinAs('viewer');
  await new Clusters(page).open('pg-main');
  const url = page
    .getByRole('region', { name: 'Connect' })
    .getByRole('textbox', { name: 'URL snippet' });
  await expect
    .poll(() => url.inputValue())
    .toMatch(/^postgresql:\/\/user_pg_main:•+@[\d.:]+\/pg_main$/);
  await world.close(page);
});

it('offers no failover to a single node', async () => {
  const page = await world.newPage({ dark: true });
  await new Clusters(page).open('pg-main');
  const protection = page.getByRole('region', { name: 'Protection' });
  await protection
    .getByRole('switch', { name: 'Termination protection' })
    .waitFor({ state: 'attached' });
  expect(await protection.getByRole('switch', { name: 'Automatic failover' }).count()).toBe(0);
  await expect.poll(() => protection.innerText()).toContain('the cluster has no replica');
  await quiet(page);
  await page.screenshot({ path: `${SHOTS}/single-node.png` });
  await world.close(page);
});

it('takes default values from the server', async () => {
  const page = await world.newPage();
  await page.route('**/api/v1/defaults', async (route) => {
    const defaults = (await (await route.fetch()).json()) as object;
    await route.fulfill({ json: { ...defaults, recycle_bin_days: 40, backup_days: 11 } });
  });
  await page.goto('/p/default/bin');
  await page.getByText('Deleted clusters stay here for 40 days.').waitFor();
  await new Clusters(page).open('pg-main', 'backups');
  await page.getByText('Manual backups are kept 11 days.').waitFor();
  await world.close(page);
});

it('shows the refusal of the server to remove a node', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 409 .*\/nodes\//);
  await new Clusters(page).open('pg-main', 'nodes');
  await page.getByRole('button', { name: 'More actions for pg-main-1' }).click();
  await page.getByRole('menuitem', { name: 'Remove…' }).click();
  const ask = new Asking(page, 'Remove pg-main-1');
  await ask.dialog
    .getByText(/is the cluster's only node/)
    .first()
    .waitFor();
  expect(await ask.dialog.innerText()).not.toContain('will be removed');
  await world.close(page);
});

it('keeps the checklist out of the way of the clusters', async () => {
  const page = await world.newPage({ width: 1280 });
  await new Clusters(page).list();
  const card = page.getByRole('region', { name: 'Production readiness' });
  await card.getByText(/open findings/).waitFor();
  expect((await card.boundingBox())?.height).toBeLessThan(100);
  await card.getByText('Most urgent: No off-site backup storage.').waitFor();
  await page.screenshot({ path: `${SHOTS}/checklist-closed.png` });
  await world.close(page);
});

it('states no defect for a check that could not be made, and asks one machine for no failover', async () => {
  const page = await world.newPage({ width: 390 });
  await page.route('**/api/v1/doctor?*', async (route) => {
    const report = (await (await route.fetch()).json()) as { findings: { code: string }[] };
    const clock = {
      code: 'clock_not_synchronized',
      state: 'unknown',
      title: 'The clock is not synchronized',
      remedy: 'Turn on time synchronization.',
      object_kind: 'host',
      count: 1,
      objects: [{ name: 'here', detail: 'the state of the clock is unknown' }],
    };
    const others = report.findings.filter((finding) => finding.code !== clock.code);
    await route.fulfill({ json: { ...report, findings: [...others, clock] } });
  });
  const card = await new Clusters(page).checklist();
  const text = await card.innerText();
  expect.soft(text).not.toContain('The loss of one host');
  expect.soft(text).not.toContain('The clock is not synchronized');
  expect(text).toContain('Could not check: the state of the clock is unknown');
  await page.screenshot({ path: `${SHOTS}/checklist-open.png`, fullPage: true });
  await world.close(page);
});
