import { statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { Clusters } from './pages/clusters';
import { ownWorld, quiet } from './world';

const FILE = join(import.meta.dirname, '../../docs/dashboard.png');

const world = ownWorld();

it('takes the picture for the README', async () => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--replicas', '1');
  world.sql('shop', 'CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id');
  const { id } = JSON.parse(world.cli('backup', 'create', 'shop', '--output', 'json')) as {
    id: string;
  };
  world.cli('backup', 'test', id);

  const page = await world.newPage({ width: 1280, timeZone: 'UTC' });
  await page.goto('/p/default/clusters/shop');
  await page
    .getByRole('region', { name: 'Usage' })
    .getByText(/% of \d+ CPU/)
    .waitFor();
  await new Clusters(page).idle();
  await page.mouse.move(0, 0);
  await quiet(page);
  await page.screenshot({ path: FILE });
  expect(statSync(FILE).size).toBeLessThan(200_000);
});
