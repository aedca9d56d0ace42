import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { expectComplaints, ownWorld, SHOTS, saw, until } from './world';

const world = ownWorld();

let page: Page;
let clusters: Clusters;

const psql = (sql: string) => world.sql('orders-db', sql);

beforeAll(async () => {
  world.cli(
    'cluster',
    'create',
    'orders-db',
    '--engine',
    'postgres',
    '--mode',
    'primary-replica',
    '--replicas',
    '1',
  );
  psql(
    'create table orders (id int primary key); insert into orders select generate_series(1, 1000)',
  );
  page = await world.newPage();
  clusters = new Clusters(page);
  await clusters.open('orders-db');
  await clusters.idle();
});

afterEach(async ({ task }) => {
  if (task.result?.state === 'fail')
    await page.screenshot({ path: join(SHOTS, 'failed.png') }).catch(() => undefined);
});

describe('changes of a cluster, up to its deletion', () => {
  it('promotes the replica with its plan and its name typed; clients find it at the same address', async () => {
    await clusters.open('orders-db', 'nodes');
    await page.getByRole('button', { name: 'More actions for orders-db-1' }).click();
    expectComplaints(page, /status of 409 .*\/promote\?/);
    await page.getByRole('menuitem', { name: /Promote…/ }).click();
    const primary = new Asking(page, 'Promote orders-db-1');
    await primary.dialog.getByText('is already the primary').first().waitFor();
    expect(await primary.dialog.getByRole('checkbox').count()).toBe(0);
    await page.keyboard.press('Escape');
    await primary.dialog.waitFor({ state: 'detached' });
    await page.getByRole('button', { name: 'More actions for orders-db-2' }).click();
    await page.getByRole('menuitem', { name: /Promote…/ }).click();
    const ask = new Asking(page, 'Promote orders-db-2');
    await ask.dialog.getByText('Steps (').waitFor();
    expect(await ask.button('Promote orders-db-2').isDisabled()).toBe(true);
    await ask.type('orders-db-2');
    await ask.confirm('Promote orders-db-2');
    await clusters
      .row('orders-db-2')
      .getByText('Primary', { exact: true })
      .waitFor({ timeout: 180_000 });
    await clusters.idle();
    expect(psql('select count(*) from orders')).toBe('1000');
    psql('insert into orders values (1001)');
  });

  it('adds a node, which is seeded before it serves', async () => {
    await page.getByRole('button', { name: 'Add node' }).click();
    await new Asking(page, 'Add a node to orders-db').confirm('Add node');
    await clusters
      .row('orders-db-3')
      .getByRole('status', { name: 'Running' })
      .waitFor({ timeout: 180_000 });
    await page.getByRole('button', { name: 'Topology' }).click();
    await page.getByRole('button', { name: /orders-db-3 Running · Replica/ }).waitFor();
    await expect.poll(() => page.getByTestId('topology-edge').count()).toBe(2);
    await page.screenshot({ path: join(SHOTS, 'topology.png') });
    await page.getByRole('button', { name: 'Table' }).click();
    await clusters.idle();
  });

  it('shows a node with what it says', async () => {
    await page.getByRole('link', { name: 'orders-db-3' }).click();
    const drawer = page.getByRole('dialog', { name: 'orders-db-3' });
    await until(async () =>
      saw((await drawer.getByLabel('Log lines of orders-db-3').textContent()) ?? '').includes(
        'ready to accept',
      ),
    );
    expect(await drawer.getByLabel('Log lines of orders-db-3').textContent()).not.toContain(
      'the database system is starting up',
    );
    expect(page.url()).toContain('node=orders-db-3');
    await page.keyboard.press('Escape');
    await drawer.waitFor({ state: 'detached' });
  });

  it('restricts access: it warns who would lock themselves out, and cuts who no longer fits', async () => {
    await clusters.open('orders-db', 'access');
    await page.getByText('Only this server can connect').waitFor();
    await page.getByLabel('Address or range').fill('300.1.1.1');
    await page.getByRole('button', { name: 'Add', exact: true }).last().click();
    await page.getByText('Not an address or range').waitFor();
    await page.getByLabel('Address or range').fill('203.0.113.0/24');
    await page.getByRole('button', { name: 'Add', exact: true }).last().click();
    await page.getByRole('button', { name: /Review and apply/ }).click();
    const ask = new Asking(page, /Change who may connect/);
    await ask.dialog.getByText('you would lock yourself out').waitFor();
    expect(await ask.button(/^Apply/).isDisabled()).toBe(true);
    await ask.dialog.getByRole('checkbox').check();
    await ask.confirm(/^Apply/);
    await until(async () => refused());
    await clusters.idle();
    await page.reload();
    await page.getByRole('button', { name: 'Remove 203.0.113.0/24' }).click();
    await page.getByRole('button', { name: /Review and apply/ }).click();
    await new Asking(page, /Change who may connect/).confirm(/^Apply/);
    await until(async () => !refused());
  });

  it('changes a setting with its review', async () => {
    await clusters.open('orders-db', 'settings');
    await page.getByRole('button', { name: /^Connections and timeouts/ }).click();
    const limit = page.getByRole('textbox', { name: 'max_connections', exact: true });
    const before = await limit.inputValue();
    await limit.fill('1');
    await page.keyboard.press('Tab');
    await page.getByText(/^Must be between \d+ and \d+/).waitFor();
    await limit.fill(before);
    await page.getByRole('textbox', { name: 'Search parameters' }).fill('work_mem');
    await page.getByRole('textbox', { name: 'work_mem', exact: true }).fill('8MB');
    await page.getByRole('button', { name: 'Review…' }).click();
    await new Asking(page, /Change settings/).confirm('Apply');
    await until(async () => saw(psql('show work_mem')) === '8MB');
    await clusters.idle();
  });

  it('adds an extension and removes it', async () => {
    const card = page.getByRole('region', { name: 'Extensions' });
    await card.getByRole('button', { name: 'Add extension…', exact: true }).click();
    const add = new Asking(page, 'Add an extension to orders-db');
    await add.dialog.getByRole('combobox', { name: 'Extension' }).selectOption('pg_trgm');
    await add.confirm('Add extension');
    await clusters.idle();
    expect(psql("select similarity('a', 'a')")).toBe('1');
    await card.getByRole('button', { name: 'Remove pg_trgm' }).click();
    const remove = new Asking(page, 'Remove pg_trgm');
    await remove.type('pg_trgm');
    await remove.confirm('Remove extension');
    await card.getByText('pg_trgm', { exact: true }).waitFor({ state: 'detached' });
    await clusters.idle();
  });

  it('draws what the nodes do', async () => {
    await clusters.open('orders-db', 'metrics');
    await page.getByRole('img', { name: /^Memory of 3 nodes/ }).waitFor({ timeout: 60_000 });
    await page.screenshot({ path: join(SHOTS, 'metrics.png') });
    await page.getByRole('button', { name: '24 h' }).click();
    await page.getByText('Average of 5 min, shaded up to the maximum').waitFor();
    await page.getByRole('img', { name: /^Memory of 3 nodes: orders-db-1 now \d/ }).waitFor();
  });

  it('refuses to delete what is protected, then deletes it by its typed name after a final backup', async () => {
    await clusters.open('orders-db');
    await page.getByRole('switch', { name: 'Termination protection' }).press('Space');
    await page.getByText('cannot be stopped or deleted').waitFor();
    expect(
      await page.getByRole('button', { name: /Delete cluster…/ }).getAttribute('aria-disabled'),
    ).toBe('true');
    await page.getByRole('switch', { name: 'Termination protection' }).press('Space');
    await page.getByText('can be stopped and deleted').waitFor();
    world.cli(
      'cluster',
      'create',
      'kept',
      '--engine',
      'postgres',
      '--mode',
      'primary-replica',
      '--replicas',
      '1',
    );
    await page.getByRole('button', { name: /Delete cluster…/ }).click();
    const ask = new Asking(page, 'Delete orders-db');
    await ask.dialog.getByRole('textbox', { name: 'Type orders-db to confirm' }).fill('orders-d');
    expect(await ask.button('Delete cluster').isDisabled()).toBe(true);
    await ask.type('orders-db');
    await page.screenshot({ path: join(SHOTS, 'delete.png') });
    // Without the stream, the page learns of the deletion from these answers.
    expectComplaints(page, /404.*orders-db/);
    await ask.confirm('Delete cluster');
    await page.getByRole('button', { name: 'Restore cluster' }).waitFor({ timeout: 180_000 });
    await page.getByText(/You can restore it until/).waitFor();
    for (const gone of ['Next backup', 'Restrict', 'Add node'])
      await expect.poll(() => page.getByText(gone).count(), { message: gone }).toBe(0);
    // Its address outlives its name.
    await page.reload();
    await page.getByRole('heading', { level: 1, name: /orders-db/ }).waitFor();
    await page.screenshot({ path: join(SHOTS, 'deleted.png') });
    await page
      .getByRole('navigation', { name: 'Pages of orders-db' })
      .getByRole('link', { name: 'Backups' })
      .click();
    await page.getByRole('row', { name: /Final/ }).waitFor();
    await clusters.list();
    await clusters.row('kept').waitFor();
    expect(await clusters.row('orders-db').count()).toBe(0);
  });
});

function refused(): boolean {
  try {
    psql('select 1');
    return false;
  } catch {
    return true;
  }
}
