import type { Page } from 'playwright-core';
import { beforeAll, expect, it } from 'vitest';
import type { IndexAdvice, QueryTrend } from '../src/api/schema';
import { Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { inspect, visit, type Stop } from './tour/guide';
import { ADMIN_QUERY_PAGES, QUERY_PAGES } from './tour/queries';
import { typeIntoFields } from './tour/typing';
import { expectComplaints, ownWorld, saw, until } from './world';

const world = ownWorld('administrator', ['--query-interval=10s']);

const SLOW = 'SELECT sum(total) AS spent FROM orders WHERE customer = 7;'.repeat(15);
const shown = <T>(verb: string, ...args: string[]) =>
  JSON.parse(world.cli('cluster', verb, 'shop', ...args, '--output', 'json')) as T;

beforeAll(async () => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--mode', 'single');
  world.sql(
    'shop',
    'CREATE TABLE orders AS SELECT n AS id, n % 5000 AS customer, n % 97 AS total FROM generate_series(1, 100000) n',
  );
  world.sql(
    'shop',
    'CREATE INDEX by_total ON orders (total); CREATE INDEX by_total_again ON orders (total); CREATE INDEX "<b>never read</b>" ON orders (id); ANALYZE orders',
  );
  world.sql('shop', `${SLOW} SELECT now() - interval '1 day' AS earlier`);
  world.sql(
    'shop',
    `CREATE TABLE notes (author int); SELECT ${Array.from({ length: 12 }, (_, n) => `notes.author AS wide_${n}`).join(', ')} FROM notes WHERE author = 1`,
  );
  await until(async () =>
    saw(shown<IndexAdvice>('index-advice').findings).some(
      (finding) => finding.problem === 'scanned',
    ),
  );
});

async function tour(page: Page, role: string, stops: Stop[]) {
  const faults: string[] = [];
  for (const stop of stops) {
    await visit(page, stop);
    faults.push(
      ...(await inspect(page, `page-${stop[0]}-${role}`, false)).map(
        (fault) => `${stop[0]}, ${fault}`,
      ),
    );
  }
  expect(faults).toEqual([]);
}

it('shows an operator plans, but takes no values', async () => {
  const page = await world.joinAs('operator');
  await tour(page, 'operator', QUERY_PAGES);
  await visit(page, QUERY_PAGES.find(([name]) => name === 'query-values') as Stop);
  await page.getByText(/requires the admin role/).waitFor();
  expect(await page.getByRole('region', { name: 'Plan' }).getByRole('textbox').count()).toBe(0);
  await world.close(page);
});

it('asks an administrator for the values that a plan needs', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 422 .*\/plan/);
  await new Clusters(page).open('shop');
  await tour(page, 'admin', [...QUERY_PAGES, ...ADMIN_QUERY_PAGES]);
  await visit(page, QUERY_PAGES.find(([name]) => name === 'query-values') as Stop);
  const plan = page.getByRole('region', { name: 'Plan' });
  await plan.getByText('Use another text').click();
  expect(await typeIntoFields(page)).toEqual({ faults: [], hasTyped: true });
  // Typing a statement has removed the fields for the values.
  await new Mouse(page).press('Show plan');
  await plan.getByRole('textbox', { name: /interval \$1/ }).fill('2 days');
  await new Mouse(page).press('Show plan');
  await plan.getByRole('listitem').filter({ hasText: 'Result' }).waitFor();
  await world.close(page);
});

it('shows the table and the condition of a query with many columns', async () => {
  const page = await world.newPage();
  await new Clusters(page).open('shop', 'activity?view=queries');
  await page
    .getByRole('row')
    .filter({ hasText: 'SELECT … FROM notes WHERE author = $1' })
    .getByRole('button', { name: 'Show whole query' })
    .click();
  await page.getByText(/AS wide_11 FROM notes/).waitFor();
  await world.close(page);
});

it('leads from a scanned table to the missing index, and shows the cure', async () => {
  const page = await world.newPage();
  const mouse = new Mouse(page);
  await new Clusters(page).open('shop');
  await page.setViewportSize({ width: 390, height: 844 });
  await mouse.tab('Monitoring', 'Indexes');
  await page
    .getByRole('region', { name: 'Duplicate indexes' })
    .getByText('DROP INDEX CONCURRENTLY public.by_total_again;')
    .waitFor();
  await page
    .getByRole('region', { name: 'Unused indexes' })
    .getByText('DROP INDEX CONCURRENTLY public."<b>never read</b>";')
    .waitFor();
  await mouse.press('Open query 1');
  await mouse.press('Show plan');
  const plan = page.getByRole('region', { name: 'Plan' });
  await plan
    .getByRole('listitem')
    .filter({ hasText: 'Costliest step' })
    .getByText('Seq Scan on orders')
    .waitFor();
  const statement = await plan.getByText(/^CREATE INDEX/).innerText();

  const id = new URL(page.url()).searchParams.get('query') ?? '';
  const ended = () => saw(shown<QueryTrend>('trend', id)).nodes[0]?.points.slice(0, -1) ?? [];
  await until(async () => ended().some((point) => point.calls));
  world.sql('shop', statement);
  world.sql('shop', SLOW);
  await mouse.press('Show plan');
  await plan.getByText(/using orders_customer_idx/).waitFor();
  await page.reload();
  const trend = await page.getByText(/^30 calls in this period/).innerText();
  const [first, last] = [...trend.matchAll(/([\d.]+) ms/g)].map((match) => Number(match[1]));
  expect(last).toBeLessThan((first ?? 0) / 3);
  await world.close(page);
});
