import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { PROTECTED } from './server';
import { expectComplaints, ownWorld, PERSON, SHOTS } from './world';

const world = ownWorld('nobody', [PROTECTED]).withDisorder();

let page: Page;
let clusters: Clusters;
/** What the page shows once is needed later. */
let url = '';

const psql = (sql: string) =>
  execFileSync('psql', [url, '-qAtX', '-v', 'ON_ERROR_STOP=1', '-c', sql], {
    encoding: 'utf8',
    timeout: 30_000,
  }).trim();

beforeAll(async () => {
  page = await world.newPage({ fresh: true });
  clusters = new Clusters(page);
});

afterEach(async ({ task }) => {
  if (task.result?.state === 'fail')
    await page.screenshot({ path: join(SHOTS, 'failed.png') }).catch(() => undefined);
});

describe('a first cluster and its backup', () => {
  it('sets up the administrator by the link that is printed, once', async () => {
    expect(world.server.link).toMatch(/\/welcome#token=/);
    await page.goto(world.server.link);
    await page.getByText('This link works once').waitFor();
    expect(page.url()).not.toContain('token');
    await page.getByRole('textbox', { name: 'Name' }).fill(PERSON.name);
    await page.getByRole('textbox', { name: 'E-mail' }).fill(PERSON.email);
    await page.getByLabel('Password', { exact: true }).fill('short');
    await page.getByRole('button', { name: 'Create administrator' }).click();
    await page.getByText('Use 12 characters or more.').waitFor();
    await page.getByLabel('Password', { exact: true }).fill(PERSON.password);
    await page.getByRole('button', { name: 'Create administrator' }).click();
    await page.getByText('No clusters yet').waitFor();
    await page.screenshot({ path: join(SHOTS, 'empty.png') });
    const other = await world.newPage({ fresh: true });
    expectComplaints(other, /status of 404 .*welcome\/look/);
    await other.goto(world.server.link);
    await other.getByText('This link was already used or has expired').waitFor();
    await world.close(other);
  });

  it('signs in, tells no one which of both was wrong, and goes to the page that was asked for', async () => {
    const other = await world.newPage({ fresh: true });
    await other.goto('/p/default/clusters?sort=-name');
    await other.getByRole('heading', { name: 'Sign in' }).waitFor();
    await other.getByLabel('E-mail or user name').fill(PERSON.email);
    await other.getByLabel('Password', { exact: true }).fill('not this one at all');
    expectComplaints(other, /status of 401 .*\/session/);
    await other.getByRole('button', { name: 'Sign in' }).click();
    await other.getByText('User name or password is wrong.').waitFor();
    await other.getByLabel('Password', { exact: true }).fill(PERSON.password);
    await other.getByRole('button', { name: 'Sign in' }).click();
    await other.getByRole('heading', { level: 1, name: 'Clusters' }).waitFor();
    expect(other.url()).toContain('sort=-name');
    await world.close(other);
  });

  it('deploys PostgreSQL with a replica and sees it become ready', async () => {
    await page.getByRole('button', { name: 'Create cluster' }).click();
    await new Mouse(page).service('PostgreSQL');
    await page.getByRole('button', { name: 'Continue' }).click();
    await page
      .getByText('Both nodes will run on this machine. If it fails, the cluster is down.')
      .waitFor();
    await page.getByRole('radio', { name: /^Plan This machine/ }).waitFor();
    await page.getByRole('button', { name: 'Continue' }).click();
    await page.getByRole('button', { name: 'Create cluster' }).click();
    await page.getByText('Use 2 to 40 characters').waitFor();
    await page.getByRole('textbox', { name: 'Name' }).fill('orders-db');
    await page.reload();
    expect(await page.getByRole('textbox', { name: 'Name' }).inputValue()).toBe('orders-db');
    await page.getByRole('button', { name: 'Create cluster' }).click();
    await page.getByRole('heading', { level: 1, name: /orders-db/ }).waitFor();
    await clusters.status('Running').waitFor({ timeout: 180_000 });
    await page
      .getByRole('region', { name: 'Recovery', exact: true })
      .getByText(/^The latest restore point is/)
      .waitFor();
    const created: unknown = await page.evaluate(async () =>
      (await fetch('/api/v1/clusters/orders-db')).json(),
    );
    expect(created).toMatchObject({
      point_in_time: { on: true, from: expect.any(String) },
      maintenance_window: { window: 'sun 03:00-05:00', auto_upgrade: true },
    });
    const turnedDown = await page.evaluate(
      async () =>
        (await (await fetch('/api/v1/audit?action=createCluster&result=refused')).json()) as {
          items: unknown[];
        },
    );
    expect(turnedDown.items).toEqual([]);
    await page.screenshot({ path: join(SHOTS, 'ready.png') });
  });

  it('shows the password on request and connects with it', async () => {
    await page.getByText('Password hidden.').waitFor();
    await page.getByRole('button', { name: 'Show password' }).click();
    await page.getByText('Viewing it is logged').waitFor();
    url = await page.getByRole('textbox', { name: 'URL snippet' }).inputValue();
    await page.getByRole('button', { name: 'Hide password' }).click();
    psql(
      'create table orders (id int primary key); insert into orders select generate_series(1, 1000)',
    );
    expect(psql('select count(*) from orders')).toBe('1000');
    expect(await page.content()).not.toContain(decodeURIComponent(new URL(url).password));
  });

  it('backs it up, and the page says that it can be got back', async () => {
    await page.getByRole('button', { name: 'Back up now' }).first().click();
    const ask = new Asking(page, 'Back up orders-db');
    await ask.dialog.getByRole('textbox', { name: 'Description' }).fill('the first by hand');
    await ask.confirm('Back up now');
    await page
      .getByText(/The latest restore point is .* today\. Backup verified/)
      .waitFor({ timeout: 180_000 });
    await clusters.idle();
  });
});
