import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import type { Credentials } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { ownWorld, quiet, saw, SHOTS, until } from './world';

const KEYS = 300;
const SLOTS = 16_384;

const world = ownWorld();

function write(cluster: string) {
  const { url } = JSON.parse(
    world.cli('cluster', 'credentials', cluster, '--output', 'json'),
  ) as Credentials;
  const input = Array.from({ length: KEYS }, (_, n) => `SET key:${n} ${n}\n`).join('');
  const answers = execFileSync('redis-cli', ['-c', '--no-auth-warning', '-u', url], {
    input,
    encoding: 'utf8',
    timeout: 60_000,
  });
  expect(answers.match(/^OK$/gm), answers).toHaveLength(KEYS);
}

/** "5,462 (0-5461)" is 5462, and what is unknown is not a number. */
const sum = (cells: string[]) =>
  cells.reduce((all, text) => all + Number.parseInt(text.replaceAll(',', ''), 10), 0);

it('creates a cluster with three shards, and changes it to four', async () => {
  const page = await world.newPage();
  const [mouse, clusters] = [new Mouse(page), new Clusters(page)];
  const table = page.getByRole('table', { name: 'Shards of cache' });
  const column = (n: number) => table.locator(`tbody td:nth-child(${n})`).allInnerTexts();

  /** On a phone and then on a desktop, where the test goes on. */
  async function shots(name: string, fullPage = true) {
    for (const width of [390, 1440]) {
      await page.setViewportSize({ width, height: width < 768 ? 844 : 900 });
      await quiet(page);
      await page.screenshot({ path: join(SHOTS, `shards-${name}-${width}.png`), fullPage });
      expect(
        await page.evaluate(
          () => document.documentElement.scrollWidth - document.documentElement.clientWidth,
        ),
        `${name} at ${width} px`,
      ).toBeLessThanOrEqual(0);
    }
  }

  async function expectShards(count: number) {
    await until(async () => {
      const [slots, keys] = saw([await column(4), await column(5)] as const);
      return slots.length === count && sum(slots) === SLOTS && sum(keys) === KEYS;
    });
    const shard = [
      /^\d$/,
      /^cache-\d+$/,
      /^cache-\d+$/,
      /^[\d,]+ \(\d+-\d+/,
      /^[1-9]\d*$/,
      /^[\d.]+ [kM]B/,
    ].map((text) => expect.stringMatching(text));
    for (const row of await table.locator('tbody tr').all())
      expect(await row.locator('th, td').allInnerTexts()).toEqual(shard);
  }

  await clusters.list();
  await mouse.press('Create cluster');
  await mouse.service('Valkey');
  await mouse.press('Continue');
  await mouse.press('Continue');
  await page.getByRole('textbox', { name: 'Name' }).fill('cache');
  await page.getByRole('radio', { name: 'Sharded' }).click();
  await page.getByRole('combobox', { name: 'Shards', exact: true }).selectOption('3');
  await page
    .getByRole('region', { name: 'Summary' })
    .getByText('3 shards, each with 1 primary and 1 replica')
    .waitFor();
  await shots('wizard');
  await mouse.press('Create cluster');
  await clusters.status('Running').waitFor({ timeout: 180_000 });
  await clusters.idle();

  write('cache');
  await expectShards(3);
  expect(await page.getByRole('switch', { name: 'Automatic failover' }).count()).toBe(0);
  expect(await page.getByRole('link', { name: 'Data', exact: true }).count()).toBe(0);
  await shots('overview');

  await mouse.press('Change shards…');
  const ask = new Asking(page, 'Change shards of cache');
  await ask.dialog.getByRole('combobox', { name: 'Shards' }).selectOption('4');
  await ask.dialog.getByText('4,096', { exact: true }).waitFor();
  await shots('dialog', false);
  await ask.confirm('Change shards');
  await clusters.idle();
  await expectShards(4);
  await shots('changed');

  await mouse.tab('Nodes');
  await page
    .getByRole('table', { name: 'Nodes of cache' })
    .getByText('Replica of shard 4')
    .waitFor();
  await shots('nodes');
  await world.close(page);
}, 600_000);
