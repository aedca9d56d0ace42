import { spawn, spawnSync } from 'node:child_process';
import { afterAll, expect, it } from 'vitest';
import type { Credentials, Host, Plan } from '../src/api/schema';
import { Asking } from './pages/clusters';
import { advanced } from './tour/guide';
import { ownWorld } from './world';

const world = ownWorld();

const clients: ReturnType<typeof spawn>[] = [];
afterAll(() => clients.forEach((child) => child.kill()));

it('shows a client without TLS, names it before the switch, and logs its refusal', async () => {
  world.cli('cluster', 'create', 'shop', '--engine', 'postgres');
  const { host, port, user, password } = JSON.parse(
    world.cli('cluster', 'credentials', 'shop', '--output', 'json'),
  ) as Credentials;
  const env = {
    ...process.env,
    PGHOST: host,
    PGPORT: String(port),
    PGUSER: user,
    PGPASSWORD: password,
    PGDATABASE: 'shop',
    PGSSLMODE: 'disable',
  };
  clients.push(spawn('psql', ['-qAtX'], { env }));

  const page = await world.newPage();
  await page.goto('/p/default/clusters/shop/activity');
  await page.getByRole('row').filter({ hasText: '127.0.0.1' }).getByText('Plain text').waitFor();

  await page.goto('/p/default/clusters/shop/access');
  await page.getByRole('button', { name: 'Require TLS…' }).click();
  const ask = new Asking(page, 'Require TLS for shop');
  await ask.dialog.getByText(/127\.0\.0\.1 has 1 open connection without TLS/).waitFor();
  await ask.confirm('Require TLS');
  await page.getByText('Every endpoint refuses clients without it.').waitFor();

  expect(
    spawnSync('psql', ['-c', 'select 1'], { env, encoding: 'utf8', timeout: 60_000 }).stderr,
  ).toContain('requires TLS');
  await page.getByRole('checkbox', { name: 'Only refused' }).check();
  await page
    .getByRole('table', { name: 'Connections to shop' })
    .getByText('Refused: TLS is required')
    .waitFor();
  await world.close(page);
});

it('preselects TLS in the wizard only if the server would require it', async () => {
  const page = await world.newPage();
  const requireTls = page.getByRole('switch', { name: 'Require TLS' });
  await page.goto('/p/default/clusters/new?engine=postgres&step=3');
  await advanced(page);
  expect(await requireTls.isChecked()).toBe(false);

  await page.route('**/api/v1/hosts?*', async (route) => {
    const list = (await (await route.fetch()).json()) as { items: Host[] };
    await route.fulfill({
      json: {
        ...list,
        items: list.items.map((host) => ({ ...host, has_network_endpoints: true })),
      },
    });
  });
  await page.route(/\/api\/v1\/clusters\?.*dry_run/, async (route) => {
    const plan = (await (await route.fetch()).json()) as Plan;
    await route.fulfill({
      json: { ...plan, new_cluster: { ...plan.new_cluster, require_tls: true } },
    });
  });
  await page.reload();
  await page.getByText(/^Other machines can connect, with TLS only/).waitFor();
  await advanced(page);
  await expect.poll(() => requireTls.isChecked(), { timeout: 15_000 }).toBe(true);
  await world.close(page);
});
