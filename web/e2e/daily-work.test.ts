import { execFileSync, spawn } from 'node:child_process';
import { existsSync, realpathSync } from 'node:fs';
import { join } from 'node:path';
import type { Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Cluster, Credentials } from '../src/api/schema';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { expectComplaints, isMissing, ownWorld, quiet, saw, SHOTS, until } from './world';

const MARIADB = join(import.meta.dirname, '../../.deps/mariadb');
if (existsSync(MARIADB)) process.env.MAINSTAY_ENGINE_DIRS = realpathSync(MARIADB);
const world = ownWorld();

const MARKUP = '<img src=x onerror=alert(1)>';

/** The engine's own client, which reads statements from its input and answers each at once. */
function client(address: string): [string, string[]] {
  const url = new URL(address);
  if (url.protocol !== 'mysql:') return ['psql', [address, '-qAtX', '-v', 'ON_ERROR_STOP=1']];
  const [user, password, database] = [url.username, url.password, url.pathname.slice(1)].map(
    decodeURIComponent,
  );
  const options = [
    '--no-defaults',
    '--unbuffered',
    '--batch',
    '--skip-column-names',
    '--skip-reconnect',
  ];
  return [
    join(MARIADB, 'usr/bin/mariadb'),
    [
      ...options,
      `--host=${url.hostname}`,
      `--port=${url.port}`,
      `--user=${user}`,
      `--password=${password}`,
      `--database=${database}`,
    ],
  ];
}

const sql = (url: string, input: string) =>
  execFileSync(...client(url), { input, encoding: 'utf8', timeout: 60_000, stdio: 'pipe' }).trim();

const clients: ReturnType<typeof spawn>[] = [];
afterAll(() => clients.forEach((child) => child.kill()));

/** A connection that stays open after its statements. */
function connect(url: string, statements: string) {
  const child = spawn(...client(url));
  clients.push(child);
  let said = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => (said += chunk.toString()));
  child.stdin.write(`${statements}\n`);
  return {
    says: (text: string) => until(async () => saw(said).includes(text)),
    close: () => child.kill(),
  };
}

const engines = [
  { engine: 'postgres', table: 'public.orders', sleep: 'pg_sleep', skip: false },
  { engine: 'mariadb', table: 'orders', sleep: 'sleep', skip: isMissing(MARIADB) },
];

for (const { engine, table, sleep, skip } of engines) {
  describe.skipIf(skip)(engine, () => {
    const name = `shop-${engine}`;
    const shown = <T>(verb: string) =>
      JSON.parse(world.cli('cluster', verb, name, '--output', 'json')) as T;
    let [owner, analyst] = ['', ''];
    let page: Page;
    let mouse: Mouse;

    /** At desktop and phone width, with `subject` in view. */
    async function shots(what: string, subject: Locator) {
      for (const width of [390, 1440]) {
        await page.setViewportSize({ width, height: width < 768 ? 844 : 900 });
        await quiet(page);
        await subject.scrollIntoViewIfNeeded();
        await page.screenshot({ path: join(SHOTS, `daily-${engine}-${what}-${width}.png`) });
        expect(
          await page.evaluate(
            () => document.documentElement.scrollWidth - document.documentElement.clientWidth,
          ),
          `${what} at ${width} px`,
        ).toBeLessThanOrEqual(0);
      }
      expect(await page.locator('img[src="x"]').count()).toBe(0);
    }

    beforeAll(async () => {
      world.cli('cluster', 'create', name, '--engine', engine, '--mode', 'single');
      owner = shown<Credentials>('credentials').url;
      sql(
        owner,
        `create table orders (id int primary key, note text); insert into orders values (1, '${MARKUP}'), (2, null);`,
      );
      page = await world.newPage();
      mouse = new Mouse(page);
      await new Clusters(page).open(name);
    });
    afterAll(() => page && world.close(page));

    it('makes a read-only user', async () => {
      await mouse.tab('Security', 'Users');
      await mouse.press('Create user');
      const create = new Asking(page, `Create a user in ${name}`);
      await create.dialog.getByRole('textbox', { name: 'Name' }).fill('analyst');
      await create.dialog.getByRole('radio', { name: 'Read-only' }).check();
      await shots('create-user', create.dialog);
      await create.confirm('Create user');
      const credentials = new Asking(page, 'Credentials of analyst');
      analyst = await credentials.dialog
        .getByRole('textbox', { name: 'URL', exact: true })
        .inputValue();
      await shots('credentials', credentials.dialog);
      await credentials.confirm('Close');
      const users = page.getByRole('region', { name: 'Database users' });
      await users.getByRole('row', { name: /analyst Read-only All databases Enabled/ }).waitFor();
      await new Clusters(page).idle();
      await shots('users', users);
      expect(sql(analyst, 'select count(*) from orders;')).toBe('2');
      expect(() => sql(analyst, 'delete from orders;')).toThrow(/denied|read-only/);
    });

    it('finds the transaction that blocks an ALTER TABLE, and ends it', async () => {
      await connect(analyst, "begin; select 'holding' from orders;").says('holding');
      const alter = connect(owner, "alter table orders add column paid int;\nselect 'altered';");
      await mouse.tab('Monitoring', 'Sessions');
      const blocking = page.getByRole('region', { name: /^Blocked by session/ });
      await blocking.getByText(/^Session \d+ of analyst blocks 1 session\.$/).waitFor();
      await blocking
        .getByRole('list', { name: 'Waiting sessions' })
        .getByText(/alter table orders/)
        .waitFor();
      await shots('blocked', blocking);
      await mouse.press('Terminate session…', blocking);
      await new Asking(page, /^Terminate session \d+$/).confirm('Terminate session');
      await alter.says('altered');
      await blocking.waitFor({ state: 'detached' });
      await page.getByText(/^1 session\. Refreshed/).waitFor();

      await mouse.menu(/^More actions for session/, 'Terminate session…');
      const late = new Asking(page, /^Terminate session \d+$/);
      await late.dialog.waitFor();
      alter.close();
      await page.getByText('No client is connected.').waitFor();
      expectComplaints(page, /status of 404 .*\/terminate/);
      await late.button('Terminate session').click();
      await late.dialog.getByText(/has already ended/).waitFor();
      await late.confirm('Close');
    });

    it('finds a slow query in the top queries and in the log', async () => {
      sql(owner, `select ${sleep}(1.5) as slow_report, '${MARKUP}';`);
      await mouse.tab('Monitoring', 'Top queries');
      const top = page.getByText(/slow_report/);
      await top.waitFor();
      await shots('top-queries', top);
      await mouse.tab('Monitoring', 'Largest tables');
      await page.getByRole('rowheader', { name: table, exact: true }).waitFor();

      await mouse.tab('Monitoring', 'Logs');
      await page.getByRole('checkbox', { name: 'Slow queries only' }).click();
      await page.waitForURL(/slow=true/);
      await page.getByRole('textbox', { name: 'Text', exact: true }).fill('SLOW_REPORT');
      await mouse.press('Search', page.getByRole('main'));
      await page.getByText('1 entry, newest first').waitFor();
      await page.waitForURL(/q=SLOW_REPORT/);
      const entries = page.getByRole('list', { name: `Log entries of ${name}-1` });
      await entries.getByText(MARKUP).waitFor();
      await shots('log', entries);
      const address =
        (await page.getByRole('link', { name: 'Download' }).getAttribute('href')) ?? '';
      expect(await page.evaluate(async (path) => (await fetch(path)).text(), address)).toContain(
        'slow_report',
      );

      await page.getByRole('switch', { name: 'Follow' }).click();
      sql(owner, `select ${sleep}(1.5) as slow_report_again;`);
      await entries.getByText('slow_report_again').waitFor();
      expect(await entries.getByRole('listitem').count()).toBe(2);
    });

    it('shows live rows', async () => {
      await mouse.tab('Data', 'Browse');
      await mouse.press(`Rows of ${table}`);
      const drawer = page.getByRole('dialog', { name: table });
      await drawer.getByRole('cell', { name: MARKUP }).waitFor();
      expect(await drawer.getByRole('columnheader').allTextContents()).toEqual(
        expect.arrayContaining(['id', 'note']),
      );
      await shots('data', drawer);
      await mouse.press('Close', drawer);
      await drawer.waitFor({ state: 'detached' });
    });

    it('schedules a resize, and cancels it', async () => {
      await mouse.tab('Nodes');
      await mouse.press('Resize…');
      const resize = new Asking(page, `Resize ${name}`);
      // Days ahead, so that the window is not open now.
      const day = new Date(Date.now() + 3 * 86_400_000)
        .toLocaleDateString('en', { weekday: 'short' })
        .toLowerCase();
      await resize.dialog.getByRole('radio', { name: 'In a maintenance window' }).check();
      await resize.dialog
        .getByRole('textbox', { name: 'Maintenance window' })
        .fill(`${day} 03:00-05:00`);
      // On a slow machine, the preview asks about a size that is only half typed.
      expectComplaints(page, /status of 422 .*dry_run=true/);
      await resize.dialog.getByRole('combobox', { name: 'Size' }).selectOption({ label: 'Custom' });
      for (const [label, amount] of Object.entries({
        CPUs: '1',
        'Memory (GB)': '1',
        'Disk (GB)': '3',
      }))
        await resize.dialog.getByLabel(label).fill(amount);
      await resize.dialog.getByText(/1 CPU, 1GB of memory, 3GB of disk space/).waitFor();
      await shots('resize', resize.dialog);
      await resize.confirm('Schedule resize');
      const scheduled = page.getByRole('region', { name: 'Scheduled maintenance' });
      await scheduled.getByText(/A resize to 1 CPU, 1 GB memory, 3 GB disk is scheduled/).waitFor();
      await shots('scheduled', scheduled);
      await mouse.press('Cancel resize', scheduled);
      await scheduled.waitFor({ state: 'detached' });
      expect(shown<Cluster>('show').maintenance).toBeUndefined();
    });
  });
}
