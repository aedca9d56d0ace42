import { once } from 'node:events';
import { createServer, type AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { Locator, Page } from 'playwright-core';
import { beforeAll, expect, it as test } from 'vitest';
import type { CreateCluster, MigrationRequest } from '../src/api/schema';
import { Mouse } from './pages/mouse';
import { PROTECTED } from './server';
import { advanced } from './tour/guide';
import { expectComplaints, ownWorld, SHOTS } from './world';

const world = ownWorld('administrator', [PROTECTED]);

beforeAll(() => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres', '--mode', 'single');
});

const it = test.extend<{ page: Page }>({
  // oxlint-disable-next-line no-empty-pattern -- Vitest reads a fixture's dependencies from this pattern.
  page: async ({}, provide) => {
    const page = await world.newPage();
    page.setDefaultTimeout(Number(process.env.TOUR_TIMEOUT_MS ?? 60_000));
    await provide(page);
    await world.close(page);
  },
});

const WIZARD = '/p/default/clusters/new?engine=postgres';
const textbox = (page: Page, name: string) => page.getByRole('textbox', { name, exact: true });
const summary = (page: Page) => page.getByRole('region', { name: 'Summary' });
const press = (page: Page, name: string) => new Mouse(page).press(name);
const stored = (page: Page) =>
  page.evaluate(() => JSON.stringify([location.href, { ...sessionStorage }, { ...localStorage }]));
const isCreation = (url: URL) => url.pathname === '/api/v1/clusters';

/** Returns the texts that describe a field to a screen reader, which include its error. */
const descriptionOf = (field: Locator) =>
  field.evaluate((input) =>
    (input.getAttribute('aria-describedby') ?? '')
      .split(' ')
      .map((id) => document.getElementById(id)?.innerText)
      .join(' '),
  );
const expectError = (field: Locator, text: RegExp) =>
  expect.poll(() => descriptionOf(field), { timeout: 15_000 }).toMatch(text);

it('keeps the options of the wizard after Back and a reload, and names them in the summary', async ({
  page,
}) => {
  const tls = page.getByRole('switch', { name: /^Require TLS/ });
  const failover = page.getByRole('switch', { name: /^Automatic failover/ });
  const expectKept = async () => {
    await advanced(page);
    expect([await tls.isChecked(), await failover.isChecked()]).toEqual([true, false]);
    expect(await textbox(page, 'Name').inputValue()).toBe('orders');
    expect(await textbox(page, 'Days and times').inputValue()).toBe('sat 01:00-02:00');
    await summary(page).getByText('TLS is required.').waitFor();
    await summary(page).getByText('Automatic failover is off.').waitFor();
  };
  await page.goto(`${WIZARD}&step=2`);
  await press(page, 'Continue');
  await textbox(page, 'Name').fill('orders');
  await advanced(page);
  await tls.press('Space');
  await failover.press('Space');
  await textbox(page, 'Days and times').fill('sat 01:00-02:00');
  await page.waitForURL(/orders/);

  await page.goBack();
  await press(page, 'Continue');
  await expectKept();
  await press(page, 'Back');
  await press(page, 'Continue');
  await expectKept();
  await page.reload();
  await expectKept();
  await page.screenshot({ path: join(SHOTS, 'input-wizard.png'), fullPage: true });

  await page.route(isCreation, (route) =>
    route.request().url().includes('dry_run') || route.request().method() === 'GET'
      ? route.fallback()
      : undefined,
  );
  const request = page.waitForRequest((r) => r.method() === 'POST' && !r.url().includes('dry_run'));
  await press(page, 'Create cluster');
  expect((await request).postDataJSON()).toMatchObject({
    name: 'orders',
    require_tls: true,
    auto_failover: false,
    maintenance_window: { window: 'sat 01:00-02:00' },
  });
});

it.for([
  [`${WIZARD}&step=3`, 'Name'],
  ['/p/default/clusters', 'Filter by name or text'],
] as const)('keeps the caret in its place at %s', async ([address, name], { page }) => {
  await page.goto(address);
  await textbox(page, name).pressSequentially('shop-db', { delay: 50 });
  await page.keyboard.press('Home');
  await page.keyboard.type('my-', { delay: 50 });
  expect(await textbox(page, name).inputValue()).toBe('my-shop-db');
  await page.waitForURL(/=my-shop-db/);
});

it('leaves the version to the server, and shows its choice', async ({ page }) => {
  const dryRun = page.waitForResponse((response) => response.url().includes('dry_run'));
  await page.goto(WIZARD);
  const response = await dryRun;
  expect(response.request().postDataJSON()).not.toHaveProperty('version');
  expect(await page.getByRole('combobox', { name: 'Version of PostgreSQL' }).inputValue()).toBe(
    'Recommended',
  );
  const { version } = JSON.parse(world.cli('cluster', 'show', 'shop', '--output', 'json')) as {
    version: string;
  };
  await summary(page).getByText(`PostgreSQL ${version}`, { exact: true }).waitFor();
});

it('creates a cluster with known vulnerabilities only after they are accepted', async ({
  page,
}) => {
  const vulnerabilities = [
    { id: 'CVE-2025-0001', text: 'any login can run code on the host' },
    { id: 'CVE-2025-0002', text: 'any login can read other databases' },
  ];
  const ids = vulnerabilities.map(({ id }) => id);
  const creations: CreateCluster[] = [];
  expectComplaints(page, /status of 409/);
  await page.route(isCreation, (route) => {
    const request = route.request();
    if (request.method() === 'GET') return route.fallback();
    const { accept_vulnerabilities: accepted, ...rest } = request.postDataJSON() as CreateCluster;
    if (!request.url().includes('dry_run')) creations.push(request.postDataJSON() as CreateCluster);
    if (accepted?.join() === ids.join()) return route.fallback({ postData: JSON.stringify(rest) });
    const problem = {
      code: 'known_vulnerabilities',
      field: 'accept_vulnerabilities',
      detail: 'No source that is turned on has a fixed build',
      vulnerabilities,
    };
    return route.fulfill({ status: 409, json: problem });
  });
  await page.goto(`${WIZARD}&step=3&mode=single&name=risky`);
  const list = page.getByRole('region', { name: 'Known vulnerabilities' });
  for (const { id, text } of vulnerabilities) await list.getByText(`${id}: ${text}`).waitFor();
  await list.getByText('No source that is turned on has a fixed build').waitFor();
  await page.screenshot({ path: join(SHOTS, 'input-vulnerabilities.png'), fullPage: true });
  await textbox(page, 'Name').press('Enter');
  await list.getByRole('checkbox').check();
  await summary(page)
    .getByText(`Accepted vulnerabilities: ${ids.join(', ')}.`)
    .waitFor();
  await press(page, 'Create cluster');
  await page.waitForURL(/clusters\/risky/);
  expect(creations.map((body) => body.accept_vulnerabilities)).toEqual([ids]);
});

it('shows the refusal of a folded option at its field, and creates the cluster after the correction', async ({
  page,
}) => {
  expectComplaints(page, /status of 422/);
  await page.goto(`${WIZARD}&step=3&mode=single&name=second`);
  await advanced(page);
  await textbox(page, 'Days and times').fill('someday');
  await advanced(page);
  await press(page, 'Create cluster');
  await expectError(textbox(page, 'Days and times'), /is not a valid window/);
  expect(await page.getByText(/is not a valid window/).count()).toBe(1);
  await textbox(page, 'Days and times').fill('sat 01:00-02:00');
  await press(page, 'Create cluster');
  await page.waitForURL(/clusters\/second/);
});

it('shows an invalid time of a schedule at its field, once', async ({ page }) => {
  expectComplaints(page, /status of 422/);
  await page.goto('/p/default/clusters/shop/backups');
  await press(page, 'Add schedule');
  await textbox(page, 'Name').fill('late');
  await textbox(page, 'Other times').fill('25:00');
  await expectError(textbox(page, 'Other times'), /00:00 to 23:59/);
  const refusal = page.waitForResponse((r) => r.status() === 422 && !r.url().includes('dry_run'));
  await press(page, 'Save schedule');
  await refusal;
  await expect
    .poll(() => page.getByRole('dialog').getByRole('alert').allInnerTexts())
    .toEqual([expect.stringMatching(/00:00 to 23:59/)]);
  await page.screenshot({ path: join(SHOTS, 'input-schedule.png') });
});

it('keeps the input of a dialog after a reload and Back, without its secret, until it is cancelled', async ({
  page,
}) => {
  const secret = page.getByLabel(/^Secret key/);
  await page.goto('/p/default/hosts');
  await page.getByRole('link', { name: 'Backup storage' }).click();
  await press(page, 'Add storage');
  await press(page, 'Other S3');
  await textbox(page, 'Name').fill('far');
  await secret.fill('a-secret');
  await textbox(page, 'Bucket').fill('backups');
  expect(await stored(page)).not.toContain('a-secret');

  const reopen = async () => {
    await page
      .getByRole('heading', { level: 1, name: 'Backup storage', includeHidden: true })
      .waitFor();
    if (!page.url().includes('open=true')) await press(page, 'Add storage');
    return textbox(page, 'Name').inputValue();
  };
  await page.reload();
  expect(await reopen()).toBe('far');
  expect([await textbox(page, 'Bucket').inputValue(), await secret.inputValue()]).toEqual([
    'backups',
    '',
  ]);
  await page.goBack();
  await page.getByRole('heading', { level: 1, name: 'Hosts' }).waitFor();
  await page.goForward();
  expect(await reopen()).toBe('far');
  await press(page, 'Cancel');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  expect(await reopen()).toBe('');
});

it('keeps edits of the settings over a reload, but no parameter of the application', async ({
  page,
}) => {
  page.on('dialog', (question) => void question.accept());
  await page.goto('/p/default/clusters/shop/settings');
  await textbox(page, 'Search parameters').fill('app.token');
  await press(page, 'Add app.token');
  await textbox(page, 'app.token').fill('hunter2');
  await textbox(page, 'Search parameters').fill('work_mem');
  await textbox(page, 'work_mem').fill('9MB');
  expect(await stored(page)).not.toContain('hunter2');
  await page.reload();
  await textbox(page, 'Search parameters').fill('work_mem');
  expect(await textbox(page, 'work_mem').inputValue()).toBe('9MB');
});

it('keeps edits of the allow-list over a reload, unless the saved list has changed', async ({
  page,
}) => {
  page.on('dialog', (question) => void question.accept());
  const entry = (cidr: string) => page.getByRole('button', { name: `Remove ${cidr}` });
  await page.goto('/p/default/clusters/shop/access');
  await textbox(page, 'Address or range').fill('203.0.113.0/24');
  await page.keyboard.press('Enter');
  await entry('203.0.113.0/24').waitFor();
  await page.reload();
  await entry('203.0.113.0/24').waitFor();

  const json = { open: false, allow_list: [{ cidr: '198.51.100.0/24', note: 'newer' }] };
  await page.route('**/api/v1/clusters/shop/allow-list*', (route) => route.fulfill({ json }));
  await page.reload();
  await entry('198.51.100.0/24').waitFor();
  expect(await entry('203.0.113.0/24').count()).toBe(0);
});

it('returns to the form of a database user after a refusal', async ({ page }) => {
  world.cli('db-user', 'create', 'shop', 'analyst', '--access', 'read-only');
  expectComplaints(page, /status of 422/);
  await page.goto('/p/default/clusters/shop/users');
  await page.getByRole('button', { name: 'More actions for user analyst' }).click();
  await page.getByRole('menuitem', { name: 'Change access and limits…' }).click();
  const timeout = textbox(page, 'Statement timeout in seconds');
  await textbox(page, 'Connection limit').fill('5');
  await timeout.fill('900000');
  await page.getByRole('button', { name: 'Review change' }).click();
  await expect.poll(() => timeout.getAttribute('aria-invalid'), { timeout: 20_000 }).toBe('true');
  expect(await textbox(page, 'Connection limit').inputValue()).toBe('5');
});

const MIGRATION = '/p/default/clusters/shop?dialog=migrate';

it('takes the encryption of a migration from a pasted URL', async ({ page }) => {
  await page.goto(MIGRATION);
  await textbox(page, 'Host').fill('postgres://app:pw@db.example.com/shop?sslmode=disable');
  expect(await page.getByRole('combobox', { name: 'Encryption' }).inputValue()).toBe('off');
});

it('reads a URL that is typed key by key, and stores no part of its password', async ({ page }) => {
  await page.goto(MIGRATION);
  await textbox(page, 'Host').pressSequentially('postgres://app:hunter2');
  expect(await stored(page)).not.toContain('hunter');
  await page.keyboard.type('@db.example.com:5433/orders');
  await page.keyboard.press('Tab');
  const values = ['Host', 'Port', 'Database', 'User'].map((name) =>
    textbox(page, name).inputValue(),
  );
  expect(await Promise.all(values)).toEqual(['db.example.com', '5433', 'orders', 'app']);
  expect(await stored(page)).not.toContain('hunter');
  await page.reload();
  expect(await textbox(page, 'Database').inputValue()).toBe('orders');
});

it('names fields and no flags when a migration cannot connect, and keeps the form after Back', async ({
  page,
  onTestFinished,
}) => {
  const source = createServer((socket) => socket.destroy());
  await once(source.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void source.close());
  await page.goto(MIGRATION);
  await textbox(page, 'Host').fill(
    `postgres://app:wrong@127.0.0.1:${(source.address() as AddressInfo).port}/shop`,
  );
  await page.getByRole('combobox', { name: 'Encryption' }).selectOption('require');
  await press(page, 'Check');
  await page.getByRole('button', { name: 'Check again' }).waitFor();
  await page.screenshot({ path: join(SHOTS, 'input-migration.png') });
  const text = await page.getByRole('dialog').innerText();
  expect(text).not.toContain('--');
  expect(text).toContain('“Encryption”: “None”');
  await summary(page).getByText('the certificate is not verified').waitFor();
  await press(page, 'Back');
  expect(await page.getByLabel('Password', { exact: true }).inputValue()).toBe('wrong');
  await page.getByRole('checkbox', { name: 'Copy once' }).check();
  const check = page.waitForResponse(/migrations\/check/);
  await press(page, 'Check');
  expect(((await check).request().postDataJSON() as MigrationRequest).method).toBe('once');
});
