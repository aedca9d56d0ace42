import { execFileSync } from 'node:child_process';
import { existsSync, realpathSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import type { Credentials } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { ownWorld, SHOTS } from './world';

const inProject = (path: string) => join(import.meta.dirname, '../..', path);
const unpacked = ['rabbitmq', 'etcd', ...(process.env.MAINSTAY_SOAK ? ['opensearch'] : [])].map((name) => inProject(`.deps/${name}`)).filter((dir) => existsSync(dir));
process.env.MAINSTAY_ENGINE_DIRS = unpacked.map((dir) => realpathSync(dir)).join(':');
const world = ownWorld();

const amqp = (c: Credentials, ...commands: string[]) => execFileSync(inProject('tests/amqp.py'), { input: [c.url, ...commands].join('\n'), encoding: 'utf8', timeout: 60_000 });
const etcdctl = (c: Credentials, ...args: string[]) =>
  execFileSync(inProject('.deps/etcd/usr/bin/etcdctl'), [`--endpoints=${c.host}:${c.port}`, '--command-timeout=30s', ...args], { env: { ETCDCTL_USER: `${c.user}:${c.password}` }, encoding: 'utf8' });
const curl = (c: Credentials, method: string, path: string, body = '') => execFileSync('curl', ['-s', '--noproxy', '*', '-X', method, c.url + path, '--json', body], { encoding: 'utf8', timeout: 60_000 });

const engines = [
  {
    title: 'RabbitMQ',
    name: 'jobs',
    write: (c: Credentials) => amqp(c, 'declare work', 'publish work kept'),
    remove: (c: Credentials) => amqp(c, 'delete work'),
    read: (c: Credentials) => amqp(c, 'read work'),
  },
  {
    title: 'etcd',
    name: 'config',
    write: (c: Credentials) => etcdctl(c, 'put', 'key', 'kept'),
    remove: (c: Credentials) => etcdctl(c, 'del', 'key'),
    read: (c: Credentials) => etcdctl(c, 'get', 'key'),
  },
  {
    title: 'OpenSearch',
    name: 'search',
    write: (c: Credentials) => curl(c, 'PUT', '/notes/_doc/1', '{"text":"kept"}'),
    remove: (c: Credentials) => curl(c, 'DELETE', '/notes'),
    read: (c: Credentials) => curl(c, 'GET', '/notes/_doc/1'),
  },
  // Its starts take minutes together.
].filter(({ title }) => title !== 'OpenSearch' || process.env.MAINSTAY_SOAK);

it.skipIf(unpacked.length < engines.length).each(engines)('creates, backs up and restores $title', async ({ title, name, write, remove, read }) => {
  const page = await world.newPage();
  const [mouse, clusters] = [new Mouse(page), new Clusters(page)];
  const login = (cluster: string) => JSON.parse(world.cli('cluster', 'credentials', cluster, '--output', 'json')) as Credentials;
  const shot = (what: string) => page.screenshot({ path: join(SHOTS, `${name}-${what}.png`) });
  await clusters.list();
  await mouse.press('Create cluster');
  await page.getByRole('radio', { name: title }).click();
  await mouse.press('Continue');
  await mouse.press('Continue');
  await page.getByRole('textbox', { name: 'Name' }).fill(name);
  await shot('wizard');
  await mouse.press('Create cluster');
  await clusters.status('Running').waitFor({ timeout: 180_000 });
  await clusters.idle();
  await page.getByRole('link', { name: 'Terminal' }).waitFor({ state: 'detached' });
  await shot('overview');
  write(login(name));

  if (title === 'RabbitMQ') {
    world.cli('cluster', 'stop', name, '--yes');
    await clusters.status('Stopped').waitFor({ timeout: 60_000 });
  }
  await mouse.tab('Backups');
  await mouse.press('Back up now');
  const ask = new Asking(page, `Back up ${name}`);
  expect((await ask.dialog.innerText()).includes('but no messages')).toBe(title === 'RabbitMQ');
  await ask.dialog.getByRole('textbox', { name: 'Description' }).fill('all of it');
  await shot('backup');
  await ask.confirm('Back up now');
  const row = page.getByRole('row').filter({ hasText: 'all of it' });
  await row.getByRole('status', { name: 'Completed' }).waitFor({ timeout: 120_000 });
  await clusters.idle();
  world.cli('cluster', 'start', name);
  remove(login(name));
  expect(read(login(name))).not.toContain('kept');
  await shot('backups');

  const dialog = page.getByRole('dialog', { name: `Restore ${name}` });
  await mouse.menu(/^More actions for the backup/, 'Restore…', row);
  await dialog.getByRole('radio', { name: /^This cluster/ }).click();
  await dialog.getByText(/All changes to \w+ since/).waitFor();
  await dialog.getByRole('textbox', { name: `Type ${name} to confirm` }).fill(name);
  await shot('plan');
  await mouse.press('Restore this cluster', dialog);
  await dialog.waitFor({ state: 'detached' });
  await clusters.idle();
  expect(read(login(name))).toContain('kept');

  await mouse.tab('Backups');
  await mouse.menu(/^More actions for the backup/, 'Restore…', row);
  await dialog.getByText('The backup is restored to a new cluster, so no data is overwritten.').waitFor();
  await mouse.press('Restore to a new cluster', dialog);
  await dialog.waitFor({ state: 'detached' });
  await clusters.open(`${name}-restored`);
  await clusters.status('Running').waitFor({ timeout: 180_000 });
  expect(read(login(`${name}-restored`))).toContain('kept');
  await world.close(page);
}, 600_000);
