import { join } from 'node:path';
import { beforeAll, expect, it } from 'vitest';
import { Mouse } from './pages/mouse';
import { expectComplaints, ownWorld, quiet, saw, SHOTS, until } from './world';

const world = ownWorld();
const WIDTHS = [1440, 390];

beforeAll(() => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--mode', 'single');
  world.sql(
    'shop',
    "create table orders as select n as id, 'Ada''s order ' || n as note from generate_series(1, 130) n",
  );
  for (const name of ['job-2', 'job-10', 'job-1', 'deploy', 'report'])
    world.cli('token', 'create', name, '--role', 'viewer');
});

async function open(path: string, width: number) {
  const page = await world.newPage();
  await page.setViewportSize({ width, height: 900 });
  await page.goto(path);
  const shot = async (name: string) => {
    await quiet(page);
    await page.screenshot({ path: join(SHOTS, `rows-${name}-${width}.png`) });
    expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(
      width,
    );
  };
  return { page, mouse: new Mouse(page), shot };
}

it.each(WIDTHS)('sorts and filters a whole table at %i px', async (width) => {
  const { page, mouse, shot } = await open('/p/default/clusters/shop/data', width);
  await mouse.press('Rows of public.orders');
  const drawer = page.getByRole('dialog');
  const beginsWith = (id: string) =>
    until(async () => saw(await drawer.getByRole('cell').first().textContent()) === id);
  const filter = async (column: string, operator: string, value: string) => {
    await drawer.getByLabel('Column').selectOption(column);
    await drawer.getByLabel('Operator').selectOption(operator);
    await drawer.getByLabel('Value').fill(value);
    await mouse.press('Add filter');
  };
  await mouse.press('id');
  await mouse.press('id');
  await beginsWith('130');
  await mouse.press('Next');
  await beginsWith('80');
  await filter('note', 'contains', "ada's order 2");
  await beginsWith('29');
  await shot('table');

  expectComplaints(page, /status of 422/);
  await filter('id', '>', 'many');
  await drawer.getByText(/does not fit its column/).waitFor();
  expect(await drawer.getByRole('cell').count()).toBe(0);
  await shot('refused');
  await mouse.press("Remove: id > 'many'");
  await beginsWith('29');
  await world.close(page);
});

it.each(WIDTHS)('sorts and filters a list of several pages at %i px', async (width) => {
  const { page, mouse, shot } = await open('/p/default/clusters', width);
  await quiet(page);
  await page.route('**/api/v1/tokens?*', (route) =>
    route.continue({
      url: route
        .request()
        .url()
        .replace(/limit=\d+/, 'limit=2'),
    }),
  );
  await page.goto('/p/default/tokens');
  await page.getByLabel('Filter this list').fill('JOB');
  if (width < 768) await page.getByLabel('Sort by').selectOption('Name, ascending');
  else await mouse.press('Name');
  await page.getByText(/Showing 3 of/).waitFor();
  const rows = await page.locator('[data-row]').allTextContents();
  expect(rows.map((text) => /job-\d+/.exec(text)?.[0])).toEqual(['job-1', 'job-2', 'job-10']);
  await shot('list');
  await world.close(page);
});
