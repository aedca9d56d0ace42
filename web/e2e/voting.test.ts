import { execFileSync } from 'node:child_process';
import { existsSync, realpathSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import type { Credentials } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { isMissing, ownWorld, SHOTS } from './world';

const inProject = (path: string) => join(import.meta.dirname, '../..', path);
const SOAK = Boolean(process.env.MAINSTAY_SOAK);
// Their starts take minutes together.
const HEAVY = ['rabbitmq', 'opensearch', 'kafka', 'keycloak'];
const unpacked = ['etcd', ...(SOAK ? HEAVY : [])].map((name) => inProject(`.deps/${name}`));
process.env.MAINSTAY_ENGINE_DIRS = unpacked
  .filter((dir) => existsSync(dir))
  .map((dir) => realpathSync(dir))
  .join(':');
const world = ownWorld();

const amqp = (c: Credentials, ...commands: string[]) =>
  execFileSync(inProject('tests/amqp.py'), {
    input: [c.url, ...commands].join('\n'),
    encoding: 'utf8',
    timeout: 60_000,
  });
const kafka = (c: Credentials, ...commands: string[]) =>
  execFileSync(inProject('tests/kafka.py'), {
    input: [c.url, ...commands].join('\n'),
    encoding: 'utf8',
    timeout: 120_000,
  });
const etcdctl = (c: Credentials, ...args: string[]) =>
  execFileSync(
    inProject('.deps/etcd/usr/bin/etcdctl'),
    [`--endpoints=${c.host}:${c.port}`, '--command-timeout=30s', ...args],
    { env: { ETCDCTL_USER: `${c.user}:${c.password}` }, encoding: 'utf8' },
  );
const curl = (c: Credentials, method: string, path: string, body = '') =>
  execFileSync('curl', ['-s', '--noproxy', '*', '-X', method, c.url + path, '--json', body], {
    encoding: 'utf8',
    timeout: 60_000,
  });

function realms(c: Credentials, method: string, path: string, body = '') {
  const ask = (to: string, ...args: string[]) =>
    execFileSync('curl', ['-s', '--noproxy', '*', `http://${c.host}:${c.port}/${to}`, ...args], {
      encoding: 'utf8',
      timeout: 60_000,
    });
  const login = ask(
    'realms/master/protocol/openid-connect/token',
    '-d',
    `grant_type=password&client_id=admin-cli&username=${c.user}&password=${c.password}`,
  );
  return ask(
    `admin/realms${path}`,
    '-X',
    method,
    '--oauth2-bearer',
    (JSON.parse(login) as { access_token: string }).access_token,
    '--json',
    body,
  );
}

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
  {
    title: 'Kafka',
    name: 'events',
    write: (c: Credentials) => kafka(c, 'declare orders', 'publish orders kept'),
    remove: (c: Credentials) => kafka(c, 'delete orders'),
    read: (c: Credentials) => kafka(c, 'read orders'),
  },
  {
    title: 'Keycloak',
    name: 'login',
    write: (c: Credentials) => realms(c, 'POST', '', '{"realm":"shop","displayName":"kept"}'),
    remove: (c: Credentials) => realms(c, 'DELETE', '/shop'),
    read: (c: Credentials) => realms(c, 'GET', '/shop'),
  },
];
const tried = engines.filter(({ title }) => SOAK || !HEAVY.includes(title.toLowerCase()));

/** Clients leave the first node: by a promotion where there is a primary, otherwise by a drain. */
async function leaveFirstNode(mouse: Mouse, clusters: Clusters, name: string, hasPrimary: boolean) {
  await mouse.tab('Nodes');
  for (const added of hasPrimary ? [2] : [2, 3]) {
    await mouse.press('Add node');
    await new Asking(mouse.page, `Add a node to ${name}`).confirm('Add node');
    await clusters.row(`${name}-${added}`).waitFor({ timeout: 60_000 });
    await clusters.idle();
  }
  const [verb, node] = hasPrimary ? ['Promote', `${name}-2`] : ['Restart', `${name}-1`];
  await mouse.menu(`More actions for ${node}`, `${verb}…`);
  const ask = new Asking(mouse.page, `${verb} ${node}`);
  await ask.dialog.getByText('Steps (').waitFor();
  if (hasPrimary) await ask.type(node);
  await ask.confirm(`${verb} ${node}`);
  await clusters.idle();
  await clusters.status('Running').waitFor({ timeout: 60_000 });
}

it.skipIf(isMissing(...unpacked)).each(tried)(
  'creates, backs up and restores $title',
  async ({ title, name, write, remove, read }) => {
    const page = await world.newPage();
    const [mouse, clusters] = [new Mouse(page), new Clusters(page)];
    const login = (cluster: string) =>
      JSON.parse(world.cli('cluster', 'credentials', cluster, '--output', 'json')) as Credentials;
    const shot = (what: string) => page.screenshot({ path: join(SHOTS, `${name}-${what}.png`) });
    await clusters.list();
    await mouse.press('Create cluster');
    await mouse.service(title);
    await mouse.press('Continue');
    await mouse.press('Continue');
    await page.getByRole('textbox', { name: 'Name' }).fill(name);
    await shot('wizard');
    await mouse.press('Create cluster');
    await clusters.status('Running').waitFor({ timeout: 180_000 });
    await clusters.idle();
    // None of these engines has a terminal. A tab with only one page is named after that page.
    if (title === 'RabbitMQ') {
      await mouse.tab('Data');
      const pages = page.getByRole('navigation', { name: 'Pages under Data' }).getByRole('link');
      await expect
        .poll(() => pages.allInnerTexts(), { timeout: 30_000 })
        .toEqual(['Databases', 'Queues']);
      await mouse.tab('Overview');
    } else {
      await page.getByRole('link', { name: /^(Data|Terminal)$/ }).waitFor({ state: 'detached' });
    }
    await shot('overview');
    write(login(name));

    if (title === 'RabbitMQ') {
      world.cli('cluster', 'stop', name, '--yes');
      await clusters.status('Stopped').waitFor({ timeout: 60_000 });
    }
    await mouse.tab('Backups');
    await mouse.press('Back up now');
    const ask = new Asking(page, `Back up ${name}`);
    await expect
      .poll(async () => (await ask.dialog.innerText()).includes('but no messages'))
      .toBe(title === 'RabbitMQ');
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
    await dialog
      .getByText('The backup is restored to a new cluster, so no data is overwritten.')
      .waitFor();
    await mouse.press('Restore to a new cluster', dialog);
    await dialog.waitFor({ state: 'detached' });
    await clusters.open(`${name}-restored`);
    await clusters.status('Running').waitFor({ timeout: 180_000 });
    expect(read(login(`${name}-restored`))).toContain('kept');

    if (SOAK || title === 'etcd') {
      world.cli('cluster', 'stop', name, '--yes');
      await leaveFirstNode(mouse, clusters, `${name}-restored`, title === 'Keycloak');
      await shot('nodes');
      expect(read(login(`${name}-restored`))).toContain('kept');
      world.cli('cluster', 'stop', `${name}-restored`, '--yes');
    }
    await world.close(page);
  },
  900_000,
);
