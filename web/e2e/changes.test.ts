import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import type { Page } from 'playwright-core';
import { beforeAll, describe, expect, it } from 'vitest';
import type { DataChange } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { expectUsable, LOOKS } from './pages/looks';
import { ownWorld, saw, until } from './world';

const world = ownWorld();

let page: Page;
let clusters: Clusters;

const json = <T>(...args: string[]) => JSON.parse(world.cli(...args, '--output', 'json')) as T;
const sql = (statement: string) => world.sql('shop', statement);
const drawer = (on = page) => on.getByRole('dialog', { name: /^Change of / });
const link = (name: string | RegExp, on = page) => on.getByRole('link', { name });

async function enablePitr(cluster: string) {
  world.cli('cluster', 'pitr', 'on', cluster);
  await until(async () =>
    Boolean(json<{ from?: string }>('cluster', 'pitr', 'show', cluster).from),
  );
}

async function expectUsableInEachLook(name: string) {
  for (const look of LOOKS.toReversed()) await expectUsable(page, name, look);
}

beforeAll(async () => {
  page = await world.newPage();
  clusters = new Clusters(page);
});

describe('a mistake in PostgreSQL', () => {
  const WRONG_UPDATE = 'Updated 600 rows of products';

  beforeAll(() => {
    world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--mode', 'single');
    sql(`CREATE TABLE products (id int PRIMARY KEY, name text, price int);
      INSERT INTO products SELECT n, 'product ' || n, 7000 + n FROM generate_series(1, 600) n;
      CREATE TABLE coupons AS SELECT generate_series(1, 20) AS id;
      ANALYZE products`);
  });

  it('cannot be found while point-in-time recovery is off', async () => {
    await clusters.open('shop', 'backups');
    await link('Find and undo a mistake').click();
    await page.getByText(/recovery \(PITR\) is off/).waitFor();
    await enablePitr('shop');
    await page.getByText('No notable changes were found.').waitFor();
    await page.getByText(/^Changes are known up to/).waitFor();
  });

  it('appears in the list by itself, and a search finds small changes too', async () => {
    sql('UPDATE products SET price = 0');
    // Neither of these is notable.
    sql('UPDATE products SET price = 5 WHERE id <= 30');
    sql('UPDATE products SET price = 5 WHERE id BETWEEN 31 AND 60');
    sql("UPDATE products SET name = 'renamed' WHERE id = 600");
    await link(WRONG_UPDATE).waitFor();
    expect(await link('Updated 1 row of products').count()).toBe(0);
    await page.getByLabel('Search by table').fill('price');
    await page.getByText(/^No changes of a table named price were found/).waitFor();
    await page.getByLabel('Search by table').fill('products');
    await page.getByLabel('Period').selectOption('1h');
    await link('Updated 1 row of products').waitFor();
    await expectUsableInEachLook('changes');
  });

  it('is shown to a viewer without values and actions', async () => {
    const viewer = await world.joinAs('viewer');
    await new Clusters(viewer).open('shop');
    await link(WRONG_UPDATE, viewer).click();
    await drawer(viewer)
      .getByRole('row', { name: /products Updated 600/ })
      .waitFor();
    await drawer(viewer)
      .getByText(/require the admin role/)
      .waitFor();
    expect(
      await drawer(viewer)
        .getByRole('button', { name: /Undo|Restore|Show/ })
        .count(),
    ).toBe(0);
    await world.close(viewer);
  });

  it('is restored to with all digits of its time', async () => {
    const [wrong] = json<DataChange[]>('change', 'list', 'shop');
    await clusters.open('shop', 'backups?restore=newest');
    const restore = new Asking(page, 'Restore shop');
    await restore.dialog.getByRole('button', { name: /updated 600 rows/ }).press('Enter');
    await restore.dialog.getByText(/^The restore stops just before the change/).waitFor();
    await page.reload();
    await restore.dialog.getByText(/shop-restored gets the data as it was at/).waitFor();
    await expectUsableInEachLook('restore-before-change');
    const sent = page.waitForRequest(/\/api\/v1\/restores\?/, { timeout: 60_000 });
    await restore.confirm('Restore to a new cluster');
    expect((await sent).postDataJSON()).toMatchObject({ until: wrong?.before });
    await until(async () =>
      json<{ name: string; status: string }[]>('cluster', 'list').some(
        (cluster) => cluster.name === 'shop-restored' && saw(cluster.status) === 'running',
      ),
    );
    expect(world.sql('shop-restored', 'SELECT min(price) FROM products')).toBe('7001');
  });

  it('is found on the timeline, looked at and undone, and later writes stay', async () => {
    await clusters.open('shop');
    const mark = page.getByRole('group', { name: 'Notable changes' }).getByRole('button');
    await mark.waitFor();
    await expectUsableInEachLook('overview-with-change');
    await mark.press('Enter');
    await drawer().getByRole('button', { name: 'Show rows' }).click();
    await drawer()
      .getByRole('row', { name: /^id \d+ price 7\d{3} price 0$/ })
      .first()
      .waitFor({ timeout: 120_000 });
    await expectUsableInEachLook('change');

    await drawer().getByRole('button', { name: 'Undo…' }).click();
    const undo = new Asking(page, 'Undo a change of shop');
    await undo.dialog.getByText('Will revert 540 rows (price)').waitFor();
    await undo.dialog.getByText('Will keep 60 rows as now').waitFor();
    await undo.dialog
      .getByRole('row', { name: /price 0 price 5$/ })
      .first()
      .waitFor();
    await expectUsableInEachLook('change-undo');
    const saved = page.waitForEvent('download');
    await undo.button('Download all as CSV').click();
    const lines = readFileSync(await (await saved).path(), 'utf8')
      .trimEnd()
      .split('\n');
    expect(lines).toHaveLength(61);
    expect(lines).toContainEqual(expect.stringMatching(/,id 60,updated,.+,price,7060,0,5$/));
    expect(sql('SELECT count(*) FROM products WHERE price = 0')).toBe('540');

    await undo.button('Undo change').click();
    await undo.dialog.getByText('Reverted 540 rows (price)').waitFor();
    expect(
      sql(`SELECT count(*) FILTER (WHERE price = 7000 + id), count(*) FILTER (WHERE price = 5),
        count(*) FILTER (WHERE name = 'renamed') FROM products`),
    ).toBe('540|60|1');
    await undo.confirm('Close');
    await drawer()
      .getByText(/This change was undone, except for \d+ that had to stay/)
      .waitFor();
    expect(await drawer().getByRole('button', { name: 'Undo…' }).count()).toBe(0);
    await page.keyboard.press('Escape');
    await page.getByText('Undid a change of shop.').waitFor();
    await page.getByRole('row', { name: new RegExp(`${WRONG_UPDATE}.*Undone`) }).waitFor();
    await clusters.open('shop', 'audit');
    for (const name of ['Undo change', 'Count undo of a change', 'View rows of a change'])
      await page.getByRole('cell', { name, exact: true }).first().waitFor();
  });

  it('brings back a dropped table, to which the restore dialog leads', async () => {
    sql('DROP TABLE coupons');
    await clusters.open('shop', 'backups?restore=newest');
    const restore = new Asking(page, 'Restore shop');
    await restore.dialog.getByRole('radio', { name: /^A wrong statement/ }).check();
    await restore.dialog.getByRole('link', { name: 'Dropped table coupons' }).click();
    await drawer().getByRole('button', { name: 'Undo…' }).click();
    const undo = new Asking(page, 'Undo a change of shop');
    await undo.dialog.getByText('Steps (').waitFor();
    await undo.button('Undo change').click();
    await undo.dialog.getByText('Restored 20 rows').waitFor({ timeout: 120_000 });
    expect(sql('SELECT count(*) FROM coupons')).toBe('20');
  });

  it('is chosen from a mark with several, and its tables are read as they were', async () => {
    await clusters.open('shop', 'backups?restore=newest');
    const { dialog } = new Asking(page, 'Restore shop');
    const mark = dialog.getByRole('button', { name: /^\d+ changes, the last at/ }).last();
    const drop = page.getByRole('menuitem', { name: /dropped table coupons/ });
    await mark.press('Enter');
    await drop.press('Escape');
    await drop.waitFor({ state: 'detached' });
    await mark.press('Enter');
    await drop.press('Enter');
    await dialog.getByText(/^The restore stops just before .* dropped table coupons/).waitFor();
    await dialog.getByRole('radio', { name: /^The cluster has failed/ }).check();
    await dialog.getByText('What is lost').waitFor();
    await dialog.getByRole('radio', { name: /^Single tables/ }).click();
    await dialog.getByRole('button', { name: 'Choose tables…' }).click();
    await page.getByRole('button', { name: 'Open backup' }).click();
    await page
      .getByRole('button', { name: 'Copy public.coupons to a cluster' })
      .waitFor({ timeout: 120_000 });
    await new Asking(page, 'Browse a backup of shop').confirm('Close');
  });
});

describe('a mistake in Valkey', () => {
  it('is undone, and a key that was written again gets its old value under a prefix', async () => {
    world.cli('cluster', 'create', 'jobs', '--engine', 'valkey', '--mode', 'single');
    const { url } = json<{ url: string }>('cluster', 'credentials', 'jobs');
    const run = (...command: string[]) =>
      execFileSync('redis-cli', ['--no-auth-warning', '-u', url, ...command], {
        encoding: 'utf8',
      }).trim();
    run('MSET', 'a', '1', 'b', '2', 'c', '3');
    await enablePitr('jobs');
    run('FLUSHALL');
    run('SET', 'c', 'new');
    await clusters.open('jobs', 'changes');
    await link(/^Emptied/).click();
    await drawer().getByRole('button', { name: 'Undo…' }).click();
    const undo = new Asking(page, 'Undo a change of jobs');
    await undo.dialog.getByText('Will restore 2 keys').waitFor({ timeout: 120_000 });
    await undo.dialog.getByRole('region', { name: 'Kept keys' }).getByRole('rowheader').waitFor();
    await undo.dialog.getByLabel('Prefix for old values').fill('old:');
    await expectUsableInEachLook('change-undo-keys');
    await undo.button('Undo change').click();
    await undo.dialog.getByText('The change was undone, except for 1 kept key.').waitFor();
    expect(run('MGET', 'a', 'b', 'c', 'old:c').split('\n')).toEqual(['1', '2', 'new', '3']);
  });
});
