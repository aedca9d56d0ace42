import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { afterAll, expect, it } from 'vitest';
import type { Cluster, Credentials } from '../src/api/schema';
import { Clusters } from './pages/clusters';
import { isMissing, ownWorld } from './world';

const fetched = (name: string) => join(import.meta.dirname, '../../.deps', name);
const CLIENTS = fetched('app-clients/opt/clients');
const unpacked = ['valkey', 'mariadb', 'mysql'].map(fetched);
process.env.MAINSTAY_ENGINE_DIRS = unpacked
  .filter((dir) => existsSync(dir))
  .map((dir) => realpathSync(dir))
  .join(':');
const world = ownWorld();
const missing = isMissing(CLIENTS, ...unpacked);

const scratch = mkdtempSync(join(tmpdir(), 'mainstay-snippets-'));
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

/** A directory of an application, with its libraries. */
function application(): string {
  const dir = mkdtempSync(join(scratch, 'app-'));
  symlinkSync(join(CLIENTS, 'node_modules'), join(dir, 'node_modules'));
  return dir;
}

function otherCa(): string {
  const args = [
    'req',
    '-x509',
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:P-256',
    '-nodes',
    '-subj',
    '/CN=Other CA',
    '-keyout',
    join(scratch, 'other.key'),
  ];
  return execFileSync('openssl', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });
}

type Language = 'Python' | 'Node';

function run(dir: string, language: Language, program: string) {
  const file = language === 'Python' ? 'main.py' : 'main.mjs';
  // Open connections would keep Node running.
  writeFileSync(join(dir, file), language === 'Python' ? program : `${program}\nprocess.exit(0);`);
  const env = { PATH: process.env.PATH, PYTHONPATH: join(CLIENTS, 'python') };
  const { status, stdout, stderr } = spawnSync(
    language === 'Python' ? 'python3' : process.execPath,
    [file],
    { cwd: dir, env, encoding: 'utf8', timeout: 60_000 },
  );
  return { status, stderr, last: stdout.trim().split('\n').at(-1) };
}

/** What follows each snippet: it prints the node's name, or that a write was accepted. */
const MYSQL = {
  Python:
    'cursor = connection.cursor()\ncursor.execute("SELECT @@report_host")\nprint(cursor.fetchone()[0])',
  Node: "console.log((await connection.query('SELECT @@report_host AS node'))[0][0].node);",
};
const asks = {
  postgres: {
    Python: '    print(connection.execute("show cluster_name").fetchone()[0])',
    Node: "console.log((await client.query('show cluster_name')).rows[0].cluster_name);",
  },
  mysql: MYSQL,
  mariadb: MYSQL,
  valkey: {
    Python: 'print(client.incr("n") > 0)',
    Node: "console.log((await client.incr('n')) > 0 ? 'True' : 'False');",
  },
};

const withMysql2 = (url: string) =>
  `import mysql from 'mysql2/promise';\nconst connection = await mysql.createConnection('${url}');\n${MYSQL.Node}`;
const withKnex = (url: string) =>
  `import knex from 'knex';\nconsole.log((await knex({ client: 'mysql2', connection: '${url}' }).raw('SELECT @@report_host AS node'))[0][0].node);`;

const json = <T>(...args: string[]) => JSON.parse(world.cli(...args, '--output', 'json')) as T;

async function snippet(page: Page, label: string): Promise<string> {
  await page
    .getByRole('group', { name: 'Connection method' })
    .getByText(label, { exact: true })
    .click();
  return page
    .getByLabel(`${label} snippet`, { exact: true })
    .evaluate((field) =>
      field instanceof HTMLInputElement ? field.value : (field.textContent ?? ''),
    );
}

/** The CA certificate is saved before the password is shown. */
async function fromDashboard(name: string, dir: string) {
  const page = await world.newPage();
  await new Clusters(page).open(name);
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('link', { name: 'Download CA certificate' }).click(),
  ]);
  await download.saveAs(join(dir, 'ca.pem'));
  await page.getByRole('button', { name: 'Show password' }).click();
  await page.getByText('Viewing it is logged').waitFor();
  const shown = {
    Python: await snippet(page, 'Python'),
    Node: await snippet(page, 'Node'),
    url: await snippet(page, 'URL'),
    env: await snippet(page, '.env'),
  };
  await world.close(page);
  return shown;
}

it.skipIf(missing).each(['postgres', 'mysql', 'mariadb', 'valkey'] as const)(
  'runs the snippets of %s with verified TLS, before and after a promotion',
  async (engine) => {
    const name = `${engine}-db`;
    world.cli('cluster', 'create', name, '--engine', engine, '--replicas', '1', '--require-tls');
    const dir = application();
    const shown = await fromDashboard(name, dir);
    expect(shown.url).toBe(json<Credentials>('cluster', 'credentials', name).url);
    expect(shown.env).toContain(engine === 'valkey' ? 'REDIS_URL=' : 'DATABASE_URL=');
    expect(shown.env).toContain(shown.url);

    const languages = ['Python', 'Node'] as const;
    const programs: [Language, string][] = languages.map((language) => [
      language,
      `${shown[language]}\n${asks[engine][language]}`,
    ]);
    const byUrl: [Language, string][] =
      asks[engine] === MYSQL
        ? [
            ['Node', withKnex(shown.url)],
            ['Node', withMysql2(shown.url)],
          ]
        : [];
    const reach = (node: string) => {
      for (const [language, program] of [...byUrl, ...programs]) {
        const { status, last, stderr } = run(dir, language, program);
        expect({ status, last }, stderr).toEqual({
          status: 0,
          last: engine === 'valkey' ? 'True' : node,
        });
      }
    };
    reach(`${name}-1`);
    world.cli('node', 'promote', name, `${name}-2`, '--yes');
    expect(
      json<Cluster>('cluster', 'show', name).nodes.find((node) => node.role === 'primary')?.name,
    ).toBe(`${name}-2`);
    reach(`${name}-2`);

    const other = otherCa();
    const stranger = application();
    writeFileSync(join(stranger, 'ca.pem'), other);
    const inline = encodeURIComponent(JSON.stringify({ ca: other }));
    const refused: [Language, string][] =
      byUrl.length > 0
        ? [...programs, ['Node', withMysql2(shown.url.replace(/\?ssl=.*/, `?ssl=${inline}`))]]
        : programs;
    for (const [language, program] of refused) {
      // node-redis would try again for ever.
      const { status, stderr } = run(
        stranger,
        language,
        program.replace(
          'await client.connect();',
          "client.on('error', (e) => { console.error(e); process.exit(1); });\n$&",
        ),
      );
      expect(status, stderr).toBe(1);
      expect(stderr).toMatch(/certificate verify failed|self-signed certificate/);
    }
    world.cli('cluster', 'stop', name, '--yes');
  },
);

it.skipIf(missing)(
  'prints a URL that a MySQL server accepts as its first login, also where TLS is not required',
  async () => {
    world.cli('cluster', 'create', 'plain', '--engine', 'mysql');
    const { url } = json<Credentials>('cluster', 'credentials', 'plain');
    const dir = application();
    for (const program of [withMysql2(url), withKnex(url)]) {
      const { last, stderr } = run(dir, 'Node', program);
      expect(last, stderr).toBe('plain-1');
    }
    const page = await world.newPage();
    await new Clusters(page).open('plain');
    await expect
      .poll(() => page.getByRole('checkbox', { name: 'Verified TLS', exact: true }).isEnabled())
      .toBe(true);
    await world.close(page);
  },
);
