import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { ownWorld, SHOTS, saw, until } from './world';

const world = ownWorld();

let page: Page;
let clusters: Clusters;
let url = '';

const psql = (sql: string) =>
  execFileSync('psql', [url, '-qAtX', '-v', 'ON_ERROR_STOP=1', '-c', sql], {
    encoding: 'utf8',
    timeout: 30_000,
  }).trim();
const seconds = (at: number) => new Date(at).toISOString().replace(/\.\d+Z$/, 'Z');
const card = () => page.getByRole('region', { name: 'Backup settings' });
const line = () => page.getByRole('region', { name: 'Point-in-time recovery' });

interface Kept {
  from?: string;
  to?: string;
}
const kept = (): Kept =>
  JSON.parse(world.cli('cluster', 'pitr', 'show', 'moments', '--output', 'json')) as Kept;

describe('any moment', () => {
  beforeAll(async () => {
    world.cli('cluster', 'create', 'moments', '--engine', 'postgres', '--mode', 'single');
    url = (
      JSON.parse(world.cli('cluster', 'credentials', 'moments', '--output', 'json')) as {
        url: string;
      }
    ).url;
    psql('create table entries (id int primary key)');
    page = await world.newPage();
    clusters = new Clusters(page);
  });

  beforeEach(() => clusters.open('moments', 'backups'));

  it('is switched on behind its plan, and says its window and what each storage holds', async () => {
    await line().getByText('You can restore only to the time of a backup').waitFor();
    await line().getByRole('button', { name: 'Enable PITR…' }).click();
    const ask = new Asking(page, 'Point-in-time recovery of moments');
    await ask.dialog.getByRole('textbox', { name: 'Keep at least' }).fill('0');
    await page.keyboard.press('Tab');
    await ask.dialog.getByRole('textbox', { name: 'Keep at least' }).fill('3');
    await ask.dialog.getByText('Steps (').waitFor();
    await page.screenshot({ path: join(SHOTS, 'points-in-time.png') });
    await ask.confirm('Enable PITR');
    await line()
      .getByText(/^PITR on: any second since .*, kept 3 days$/)
      .waitFor({ timeout: 120_000 });
    await line().getByText('WAL archive', { exact: true }).click();
    await line()
      .getByRole('list', { name: 'Where the WAL archive is stored' })
      .getByText(/^local: stored up to/)
      .waitFor({ timeout: 60_000 });
    await clusters.idle();
  });

  it('restores to a second between two writes, from the keyboard, at an address that can be sent', async () => {
    psql('insert into entries select generate_series(1, 100)');
    await new Promise((resolve) => setTimeout(resolve, 2100));
    const at = Date.now();
    await new Promise((resolve) => setTimeout(resolve, 2100));
    psql('insert into entries select generate_series(101, 200)');
    await until(async () => Date.parse(kept().to ?? '') > at);
    await clusters.open('moments', 'backups?restore=newest');
    const dialog = page.getByRole('dialog', { name: 'Restore moments' });
    await dialog.getByRole('radio', { name: 'Point in time', exact: true }).press('Space');
    const slider = dialog.getByRole('slider', { name: 'Point in time' });
    const now = async () => Number(await slider.getAttribute('aria-valuenow'));
    const end = await now();
    await slider.press('Home');
    await until(async () => saw(await now()) < end);
    expect(await now()).toBe(Number(await slider.getAttribute('aria-valuemin')));
    // The line grows while WAL is archived: its end may have moved on since the key was pressed.
    const most = Number(await slider.getAttribute('aria-valuemax'));
    await slider.press('End');
    await until(async () => saw(await now()) >= most);
    const field = dialog.getByLabel(/^Date and time/);
    await field.fill('2001-01-01T00:00:00');
    await dialog.getByText(/^Point-in-time recovery starts at/).waitFor();
    expect(
      await dialog.getByRole('button', { name: 'Restore to a new cluster' }).isDisabled(),
    ).toBe(true);
    const local = new Date(at - new Date(at).getTimezoneOffset() * 60_000)
      .toISOString()
      .slice(0, 19);
    await field.fill(local);
    await dialog.getByText(`= ${seconds(at).replace('T', ' ').replace('Z', '')} UTC`).waitFor();
    expect(decodeURIComponent(page.url())).toContain(`at=${seconds(at)}`);
    await dialog.getByText(/moments-restored gets the data as it was at/).waitFor();
    await page.screenshot({ path: join(SHOTS, 'moment.png') });
    await page.reload();
    await dialog.getByText(/moments-restored gets the data as it was at/).waitFor();
    await dialog.getByRole('button', { name: 'Restore to a new cluster' }).press('Enter');
    await dialog.waitFor({ state: 'detached' });
    await until(async () => saw(count('moments-restored')) === '100');
    expect(psql('select count(*) from entries')).toBe('200');
  });

  it('brings one dropped table back from a point in time, and leaves the others', async () => {
    psql(
      'create table lost as select generate_series(1, 50) as id; create view seen as select * from lost',
    );
    await new Promise((resolve) => setTimeout(resolve, 1100));
    const at = Date.now();
    await new Promise((resolve) => setTimeout(resolve, 1100));
    psql('drop table lost cascade; insert into entries values (0)');
    await until(async () => Date.parse(kept().to ?? '') > at);
    await clusters.open('moments', `backups?restore=newest&at=${seconds(at)}`);
    await page.getByRole('radio', { name: 'Single tables, deleted rows or keys' }).check();
    await page.screenshot({ path: join(SHOTS, 'moment-tables.png') });
    await page.getByRole('button', { name: 'Choose tables…' }).click();
    await page.getByRole('button', { name: 'Open backup' }).click();
    await page
      .getByRole('button', { name: 'Copy public.lost to a cluster' })
      .click({ timeout: 120_000 });
    await new Asking(page, 'Copy public.lost to a cluster').confirm('Copy');
    await until(async () => saw(psql("select to_regclass('lost') is not null")) === 't');
    expect(psql('select count(*), (select count(*) from entries where id = 0) from lost')).toBe(
      '50|1',
    );
    await page
      .getByText('Copied public.lost with 50 rows to moments.')
      .waitFor({ timeout: 60_000 });
    await page.getByText(/Left out: view public\.seen/).waitFor({ timeout: 60_000 });
    await page.screenshot({ path: join(SHOTS, 'moment-tables-done.png') });
    await page
      .getByRole('dialog', { name: 'Browse a backup of moments' })
      .getByRole('button', { name: 'Close' })
      .click();
    await page
      .getByRole('region', { name: 'Operation: Restore selected data, moments' })
      .getByText('Restored selected data to moments.')
      .waitFor();
    await page
      .getByRole('navigation', { name: 'Pages under Backups' })
      .getByRole('link', { name: 'Restores' })
      .click();
    await page.getByText('public.lost: 50 rows or keys').waitFor();
    await page
      .getByRole('navigation', { name: /^Pages of/ })
      .getByRole('link', { name: 'Backups' })
      .click();
    psql('delete from entries where id = 0');
  });

  it('changes the rules, and lists what they would delete before they do', async () => {
    await clusters.idle();
    for (let n = 0; n < 3; n += 1)
      world.cli('backup', 'create', 'moments', '--description', `by hand ${n}`);
    await card().getByRole('button', { name: 'Change rules…' }).click();
    const ask = new Asking(page, 'Backup rules for moments');
    await ask.dialog.getByRole('radio', { name: 'The primary' }).check();
    await ask.dialog.getByRole('textbox', { name: /^Good backups to always keep/ }).fill('1');
    await ask.dialog.getByRole('textbox', { name: /^Manual backups to keep/ }).fill('2');
    await ask.dialog.getByText(/\d+ backups? will be deleted, including/).waitFor();
    await page.screenshot({ path: join(SHOTS, 'rules.png') });
    const typed = ask.dialog.getByRole('textbox', { name: 'Type moments to confirm' });
    if (await typed.count()) await ask.type('moments');
    await ask.confirm('Save rules');
    await card()
      .getByText('Taken from the primary. The last good backup is always kept.')
      .waitFor();
    expect(
      (
        JSON.parse(world.cli('cluster', 'backup-policy', 'moments', '--output', 'json')) as {
          from: string;
        }
      ).from,
    ).toBe('primary');
  });

  it('keeps the checks of restore tests, tried on live data before', async () => {
    await card().getByRole('button', { name: 'Add checks…' }).click();
    const ask = new Asking(page, 'Restore test checks of moments');
    const form = ask.dialog.getByRole('group', { name: 'New check' });
    await form.getByRole('button', { name: 'Add to the list' }).click();
    await form.getByText('Enter a query.').waitFor();
    await form.getByRole('textbox', { name: 'Name' }).fill('entries');
    await form.getByRole('textbox', { name: 'Query' }).fill('select count(*) from entries');
    await form.getByRole('textbox', { name: 'Expected' }).fill('1000');
    await form.getByRole('button', { name: 'Add to the list' }).click();
    await ask.dialog.getByRole('button', { name: 'Test on live data' }).click();
    await ask.dialog.getByText('Not all checks pass on live data.').waitFor();
    await page.screenshot({ path: join(SHOTS, 'assertions.png') });
    await ask.dialog.getByRole('button', { name: 'Edit entries' }).click();
    await ask.dialog.getByRole('textbox', { name: 'Expected' }).fill('200');
    await ask.dialog.getByRole('button', { name: 'Update in the list' }).click();
    await ask.dialog.getByRole('button', { name: 'Test on live data' }).click();
    await ask.dialog.getByText('All checks pass on live data.').waitFor();
    await ask.confirm('Save checks');
    await card().getByText('1 custom check: entries.').waitFor();
    await card().getByRole('button', { name: 'Change checks…' }).click();
    await ask.dialog.getByRole('button', { name: 'Delete entries' }).click();
    await ask.confirm('Save checks');
    await card().getByText('No custom checks yet.').waitFor();
  });

  it('is switched off again; what was kept stays restorable', async () => {
    await line().getByRole('button', { name: 'Change PITR…' }).click();
    const ask = new Asking(page, 'Point-in-time recovery of moments');
    await ask.dialog.getByRole('radio', { name: 'Off' }).check();
    await ask.confirm('Disable PITR');
    await line()
      .getByText(/^PITR off\. You can restore to any second from/)
      .waitFor({ timeout: 60_000 });
    await clusters.idle();
  });
});

function count(cluster: string): string {
  try {
    const at = (
      JSON.parse(world.cli('cluster', 'credentials', cluster, '--output', 'json')) as {
        url: string;
      }
    ).url;
    return execFileSync('psql', [at, '-qAtX', '-c', 'select count(*) from entries'], {
      encoding: 'utf8',
      timeout: 30_000,
      stdio: ['ignore', 'pipe', 'ignore'],
    }).trim();
  } catch {
    return '';
  }
}
