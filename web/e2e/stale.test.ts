import { beforeAll, expect, it } from 'vitest';
import { Asking } from './pages/clusters';
import { expectComplaints, ownWorld, PERSON, quiet } from './world';

const world = ownWorld();

beforeAll(() => {
  world.cli('cluster', 'create', 'cache', '--engine', 'valkey', '--mode', 'single');
});

const FAILURE = {
  status: 500,
  json: {
    type: 'about:blank#internal',
    status: 500,
    code: 'internal',
    detail: 'the store does not answer',
  },
};

it.each([
  [
    'bin',
    /\/backups\?.*status=deleting/,
    'Could not load the deleted backups',
    'The recycle bin is empty',
  ],
  [
    'clusters/cache/restores',
    /\/operations\?.*kind=extract/,
    'Could not load the restored tables',
    'No restores of the whole cluster',
  ],
  [
    'operations',
    /\/operations\?.*active=true/,
    'Could not load the operations',
    'Nothing is running',
  ],
  ['clusters/cache/backups', /\/schedules\?/, 'No backups: this cluster', 'and no schedule'],
  ['clusters/new?step=3', /\/hosts\?/, 'Could not load the hosts', 'Only this server can connect'],
])(
  'does not show %s as empty or safe when a request has failed',
  async (path, request, shown, hidden) => {
    const page = await world.newPage();
    expectComplaints(page, /status of 500/);
    await page.route(request, (route) => route.fulfill(FAILURE));
    await page.goto(`/p/default/${path}`);
    await page.getByText(shown).first().waitFor();
    expect(await page.getByText(hidden).count()).toBe(0);
    await world.close(page);
  },
);

it('says that metrics are old when they cannot be updated', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 500/);
  await page.goto('/p/default/clusters/cache/metrics');
  await page.getByText('Live, every 5 s').waitFor();
  await page.route(/\/api\/v1\/clusters\/cache\/metrics/, (route) => route.fulfill(FAILURE));
  await page.getByText('Could not update the metrics').waitFor();
  expect(await page.getByText('Live, every 5 s').count()).toBe(0);
  await world.close(page);
});

it('shows what is not in the event stream anew on each visit', async () => {
  const page = await world.newPage();
  await page.goto('/p/default/tokens');
  await page.getByRole('button', { name: /^Connection: Live/ }).waitFor();
  await quiet(page);
  await page.getByRole('link', { name: /^Clusters/ }).click();
  await page.getByRole('row', { name: /cache/ }).waitFor();
  world.cli('token', 'create', 'meanwhile', '--role', 'viewer');
  await page.goBack();
  await page.getByRole('row', { name: /meanwhile/ }).waitFor();
  await world.close(page);
});

it('does not save a draft over a change that another user has made', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 412/);
  await page.goto('/p/default/clusters/cache/backups');
  await page.getByRole('button', { name: 'Change rules…' }).click();
  const ask = new Asking(page, 'Backup rules for cache');
  await ask.dialog.getByRole('textbox', { name: /^Manual backups to keep/ }).fill('4');
  world.cli('cluster', 'backup-policy', 'cache', '--min-keep', '9');
  // The page reads the rules again when its window gets the focus.
  const reread = page.waitForResponse(
    (response) =>
      response.url().includes('/backup-policy') && response.request().method() === 'GET',
  );
  await page.evaluate(() => window.dispatchEvent(new Event('visibilitychange')));
  await reread;
  await quiet(page);
  await ask.button('Save rules').click();
  await ask.dialog.getByText('This item changed after you opened it').waitFor();
  await expect
    .poll(() =>
      ask.dialog.getByRole('textbox', { name: /^Good backups to always keep/ }).inputValue(),
    )
    .toBe('9');
  expect(
    JSON.parse(world.cli('cluster', 'backup-policy', 'cache', '--output', 'json')),
  ).toMatchObject({ min_keep: 9 });
  await world.close(page);
});

it('stays on the page if signing out fails', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 500/);
  await page.route('**/api/v1/session', (route) => route.fulfill(FAILURE));
  await page.goto('/p/default/clusters');
  await page.getByRole('button', { name: /^You:/ }).click();
  await page.getByRole('menuitem', { name: 'Sign out' }).click();
  await page.getByText('You are still signed in').waitFor();
  expect(page.url()).toContain('/clusters');
  await world.close(page);
});

it('shows an administrator the audit entries that belong to no project', async () => {
  const headers = { 'content-type': 'application/json', 'x-mainstay-csrf': '1' };
  await fetch(`${world.base}/api/v1/session`, {
    method: 'POST',
    headers,
    body: JSON.stringify({ user: PERSON.email, password: 'a wrong guess' }),
  });
  const page = await world.newPage();
  await page.goto('/p/default/audit?result=refused');
  await page.getByRole('checkbox', { name: 'Whole installation' }).click();
  await page.getByRole('row', { name: /sign/i }).waitFor();
  await world.close(page);
});

it('loads the page anew when another user signs in', async () => {
  const { url } = JSON.parse(
    world.cli('member', 'invite', 'bob@example.org', '--role', 'admin', '--output', 'json'),
  ) as { url: string };
  const page = await world.newPage();
  await page.goto('/p/default/clusters/cache/settings');
  await quiet(page);
  // Until it is loaded anew, the administrator's page asks without a session, or with Bob's.
  expectComplaints(page, /status of 40[13]/);
  await page.context().clearCookies();
  const other = await world.newTab(page.context(), true);
  await other.goto(url);
  await other.getByRole('textbox', { name: 'Name', exact: true }).fill('Bob');
  await other.getByLabel('Password', { exact: true }).fill('a staple of horses');
  const reloaded = page.waitForEvent('load');
  await other.getByRole('button', { name: 'Join' }).click();
  await reloaded;
  await page.getByRole('button', { name: 'You: Bob' }).waitFor();
  await world.close(page);
});
