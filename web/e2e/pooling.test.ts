import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import type { Cluster } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { expectComplaints, ownWorld, SHOTS, until } from './world';

const world = ownWorld();
const shown = <T>(verb: string) =>
  JSON.parse(world.cli('cluster', verb, 'shop', '--output', 'json')) as T;

it('turns pooling on, and the pooled port follows a forced promotion', async () => {
  world.cli(
    'cluster',
    'create',
    'shop',
    '--engine',
    'postgres',
    '--replicas',
    '1',
    '--no-auto-failover',
  );
  const page = await world.newPage();
  expectComplaints(page, /status of 409 .*\/promote/);
  const clusters = new Clusters(page);

  await clusters.open('shop', 'settings');
  const card = page.getByRole('region', { name: 'Connection pooling' });
  await card.getByRole('radio', { name: 'Transaction' }).check();
  await card.getByRole('textbox', { name: 'Pool size' }).fill('5');
  await card.getByRole('button', { name: 'Change pooling' }).click();
  const endpoint = card.getByRole('textbox', { name: 'the pooled endpoint' });
  await endpoint.waitFor({ timeout: 120_000 });
  await clusters.idle();
  await card
    .getByText('The pooler was not checked yet.')
    .waitFor({ state: 'detached', timeout: 90_000 });
  await card.screenshot({ path: join(SHOTS, 'pooling.png') });
  const { pooling, nodes } = shown<Cluster>('show');
  expect(pooling).toMatchObject({ mode: 'transaction', size: 5 });
  const url = new URL(shown<{ url: string }>('credentials').url);
  url.port = new URL(await endpoint.inputValue()).port;
  const pooled = (statement: string) =>
    execFileSync('psql', [url.href, '-qAtXc', statement], {
      encoding: 'utf8',
      timeout: 60_000,
    }).trim();
  expect(pooled('create table before(); show cluster_name')).toBe('shop-1');

  await until(async () => shown<Cluster>('show').nodes[1]?.lag_bytes === 0);
  world.server.destroy(nodes[0]?.id ?? '');
  await until(async () =>
    world.cli('alert', 'list', 'shop', '--output', 'json').includes('primary_lost'),
  );
  await clusters.open('shop', 'nodes');
  await page
    .getByRole('region', { name: 'Next steps' })
    .getByRole('button', { name: 'Promote…' })
    .click();
  const remedy = new Asking(page, 'Promote shop-2');
  await remedy.dialog.getByText(/^Writes (after|may be lost)/).waitFor();
  await remedy.button('Cancel').click();
  await remedy.dialog.waitFor({ state: 'detached' });
  await page.getByRole('button', { name: 'More actions for shop-2' }).click();
  await page.getByRole('menuitem', { name: /Promote…/ }).click();
  const ask = new Asking(page, 'Promote shop-2');
  const force = ask.dialog.getByRole('checkbox', { name: 'Promote even if data may be lost' });
  await force.waitFor();
  expect(await ask.button('Promote shop-2').isDisabled()).toBe(true);
  await force.check();
  await ask.dialog.getByText('Steps (').waitFor();
  await ask.type('shop-2');
  await page.screenshot({ path: join(SHOTS, 'forced-promotion.png') });
  await ask.confirm('Promote shop-2');
  await clusters.row('shop-2').getByText('Primary', { exact: true }).waitFor({ timeout: 180_000 });
  await clusters.idle();
  await expect
    .poll(() => pooled('create table after(); show cluster_name'), {
      timeout: 60_000,
      interval: 1000,
    })
    .toBe('shop-2');
  await world.close(page);
});
