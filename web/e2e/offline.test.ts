import { join } from 'node:path';
import { beforeAll, expect, it } from 'vitest';
import { Clusters } from './pages/clusters';
import { expectComplaints, GONE, ownWorld, SHOTS } from './world';

const world = ownWorld();

beforeAll(() => {
  world.cli('cluster', 'create', 'kept', '--engine', 'postgres', '--mode', 'single');
});

it('says when the server is gone, keeps what it showed, and is whole when it is back', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  await clusters.open('kept');
  await clusters.status('Running').waitFor();
  expectComplaints(page, ...GONE);
  await world.server.down();
  await page
    .getByText(/Mainstay has not responded since .*Databases keep running/)
    .waitFor({ timeout: 40_000 });
  await page.getByRole('region', { name: 'Recovery', exact: true }).waitFor();
  expect(
    await page
      .getByRole('button', { name: /Back up now/ })
      .first()
      .getAttribute('aria-disabled'),
  ).toBe('true');
  await world.server.up();
  await page.getByText(/Connected again/).waitFor({ timeout: 60_000 });
  await expect
    .poll(() =>
      page
        .getByRole('button', { name: /Back up now/ })
        .first()
        .getAttribute('aria-disabled'),
    )
    .toBeNull();
  await world.close(page);
});

it('lets nothing be sent while the server is gone', async () => {
  const page = await world.newPage();
  await new Clusters(page).open('kept', 'backups');
  await page.getByRole('button', { name: 'More actions for the schedule default' }).click();
  const pause = page.getByRole('menuitem', { name: 'Pause' });
  await pause.waitFor();
  expectComplaints(page, ...GONE);
  await world.server.down();
  await page.getByText(/Mainstay has not responded since/).waitFor({ timeout: 40_000 });
  expect(await pause.getAttribute('aria-disabled')).toBe('true');
  await world.server.up();
  await page.getByText(/Connected again/).waitFor({ timeout: 60_000 });
  await expect.poll(() => pause.getAttribute('aria-disabled')).toBeNull();
  await world.close(page);
});

it('tells of a crash that was over in seconds', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  await clusters.open('kept');
  await clusters.status('Running').waitFor();
  await page.getByRole('button', { name: /^Connection: Live/ }).waitFor({ timeout: 20_000 });
  world.server.killEngines();
  const activity = page.getByRole('region', { name: 'Recent events' });
  await activity.getByText(/running again within/).waitFor({ timeout: 60_000 });
  await page.screenshot({ path: join(SHOTS, 'crashed.png') });
  await world.close(page);
});

it('hears of what others do without being asked', async () => {
  const page = await world.newPage();
  await new Clusters(page).open('kept');
  await page.getByRole('button', { name: /^Connection: Live/ }).waitFor({ timeout: 20_000 });
  world.cli('cluster', 'protect', 'kept', 'on');
  await page.getByText('cannot be stopped or deleted').waitFor({ timeout: 5000 });
  world.cli('cluster', 'protect', 'kept', 'off');
  await page.getByText('can be stopped and deleted').waitFor({ timeout: 5000 });
  await world.close(page);
});
