import { join } from 'node:path';
import { beforeAll, expect, it } from 'vitest';
import type { Cluster, Host, HostFailover } from '../src/api/schema';
import { Asking } from './pages/clusters';
import { expectComplaints, ownWorld, SHOTS } from './world';

const world = ownWorld();

beforeAll(() => {
  world.cli(
    'cluster',
    'create',
    'kept',
    '--engine',
    'postgres',
    '--mode',
    'primary-replica',
    '--replicas',
    '1',
  );
});

it('shows hosts, adds one, drains one and removes one that is gone', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 409 .*\/hosts\/tokens/);
  const card = (name: string) => page.getByRole('region', { name: `Host ${name}`, exact: true });
  const choose = async (host: string, item: string) => {
    await page.getByRole('button', { name: `More actions for ${host}`, exact: true }).click();
    await page.getByRole('menuitem', { name: item }).click();
  };

  // The real server: one host, which has no address for others.
  await page.goto('/p/default/hosts');
  await page.getByText('All nodes run on one host.').waitFor();
  await page
    .getByRole('listitem')
    .filter({ hasText: 'kept-1 · Primary' })
    .locator('a[href="/p/default/clusters/kept/nodes"]')
    .waitFor();
  await page.getByRole('button', { name: 'Add host' }).click();
  const add = new Asking(page, 'Add host');
  await add.dialog.getByRole('radio', { name: 'With a command' }).check();
  await add.button('Create command').click();
  await add.dialog.getByText(/mainstay up --host-address/).waitFor();

  // Other hosts are played.
  const [first] = (await page.evaluate(
    async () =>
      ((await (await fetch('/api/v1/hosts?project=default')).json()) as { items: Host[] }).items,
  )) as [Host];
  const other = (name: string, more: Partial<Host>): Host => ({
    ...first,
    id: `host_${name}`,
    name,
    first: false,
    node_count: 1,
    nodes: first.nodes.slice(0, 1),
    ...more,
  });
  let items = [first];
  const sent: unknown[] = [];
  await page.route('**/api/v1/hosts?*', (route) => route.fulfill({ json: { items, next: null } }));
  await page.route('**/api/v1/hosts/tokens?*', (route) => {
    sent.push(route.request().postDataJSON());
    return route.fulfill({
      status: 201,
      json: {
        command: 'mainstay agent join --token t',
        expires_at: new Date(Date.now() + 3_600_000).toISOString(),
      },
    });
  });
  const members = [first.name, 'b', 'c'].map((host) => ({ host, answers: host !== 'c' }));
  let etcd = {
    available: true,
    sentence: 'etcd does not answer on c',
    members,
    lease_seconds: 4.5,
  };
  await page.route('**/api/v1/coordination?*', (route) => {
    if (route.request().method() === 'PATCH') etcd = { ...etcd, ...route.request().postDataJSON() };
    return route.fulfill({ json: etcd });
  });
  await page.route('**/api/v1/coordination/rebuild?*', (route) => {
    etcd = { available: false, sentence: 'etcd is being rebuilt', members, lease_seconds: 4.5 };
    return route.fulfill({ json: etcd });
  });
  await add.dialog.getByRole('textbox', { name: 'Region' }).fill('eu-west');
  await add.button('Create command').click();
  await add.dialog.getByText('mainstay agent join --token t').waitFor();
  items = [
    first,
    other('b', { region: 'eu-west' }),
    other('c', {
      status: 'unreachable',
      status_reason: 'its agent does not answer',
      capacity: null,
    }),
  ];
  await add.dialog.getByText('Host b has joined.').waitFor();
  await add.confirm('Done');
  await card('c').getByRole('status', { name: 'Unreachable' }).waitFor();
  expect([
    await card('b').getByRole('progressbar').count(),
    await card('c').getByRole('progressbar').count(),
  ]).toEqual([2, 0]);

  await page.getByText('Member on c: does not answer').waitFor();
  await page.getByRole('button', { name: 'Rebuild etcd…' }).click();
  await new Asking(page, 'Rebuild etcd').confirm('Rebuild etcd');
  await page.getByText('etcd is being rebuilt.').waitFor();

  await page.getByRole('button', { name: 'Change lease…' }).click();
  const lease = new Asking(page, 'Change lease');
  await lease.dialog.getByRole('textbox', { name: 'Lease in seconds' }).fill('12');
  await lease.confirm('Change lease');
  await page.getByText('is silent for 12 seconds').waitFor();
  await page.screenshot({ path: join(SHOTS, 'hosts-lease.png'), fullPage: true });

  const copies = [first.name, 'b', 'c'].map((host) => ({
    host,
    leads: host === first.name,
    role: 'replica',
    problem: host === 'c' ? 'it does not answer' : null,
  }));
  const atRisk = {
    state: 'on',
    ready: false,
    sentence: 'the control plane may not survive the loss of another host',
    hosts: copies,
  };
  await page.getByRole('button', { name: 'Turn on…' }).click();
  await page.route('**/api/v1/system/high-availability?*', (route) =>
    route.fulfill({ json: atRisk }),
  );
  await new Asking(page, 'Turn on high availability').confirm('Turn on');
  await page.getByText('Host c: it does not answer').waitFor();
  await page.getByRole('button', { name: 'Turn off…' }).waitFor();
  await page.screenshot({ path: join(SHOTS, 'hosts-high-availability.png'), fullPage: true });

  const moves = [
    {
      project: first.nodes[0]?.project,
      operation: { id: 'op_1', kind: 'move_node', cluster: 'kept' },
    },
  ];
  await page.route('**/api/v1/hosts/host_b/drain?*', (route) =>
    route.fulfill({ json: { moves, refused: ['sessions: no host can take the node'] } }),
  );
  await choose('b', 'Drain…');
  const drain = new Asking(page, 'Drain b');
  await drain.button('Drain b').click();
  expect(
    await drain.dialog.getByRole('link', { name: 'Move node, kept' }).getAttribute('href'),
  ).toContain('/p/default/operations?op=op_1');
  await drain.dialog.getByText('sessions: no host can take the node').waitFor();
  await drain.confirm('Done');

  await page.route('**/api/v1/hosts/host_c/replace?*', (route) => {
    if (route.request().url().includes('dry_run'))
      return route.fulfill({
        json: {
          summary: ['kept-1 loses its data and is rebuilt on host b'],
          steps: [],
          warnings: [],
        },
      });
    sent.push(route.request().postDataJSON());
    return route.fulfill({ json: { moves, refused: [], removed: true } });
  });
  await choose('c', 'Replace…');
  const replace = new Asking(page, 'Replace c');
  await replace.dialog.getByRole('combobox', { name: 'New host' }).click();
  await page.getByRole('option', { name: /^b/ }).click();
  await replace.dialog.getByText('is rebuilt on host b').waitFor();
  await replace.type('c');
  await page.screenshot({ path: join(SHOTS, 'hosts-replace.png') });
  await replace.button('Replace host').click();
  await replace.dialog.getByText('Host c is removed.').waitFor();
  await replace.confirm('Done');

  const lost = ['kept-1 loses its data'];
  await page.route('**/api/v1/hosts/host_c?*', (route) => {
    if (route.request().url().includes('dry_run'))
      return route.fulfill({ json: { summary: [], steps: [], warnings: lost } });
    sent.push(route.request().postDataJSON());
    items = items.slice(0, 2);
    return route.fulfill({ json: { lost } });
  });
  await choose('c', 'Remove…');
  const remove = new Asking(page, 'Remove c');
  expect(await remove.button('Remove host').isDisabled()).toBe(true);
  await remove.dialog.getByRole('checkbox', { name: 'The machine is gone for good' }).check();
  await remove.dialog.getByText('kept-1 loses its data').waitFor();
  await remove.type('c');
  await remove.button('Remove host').click();
  await new Asking(page, 'Removed c').confirm('Done');
  await expect.poll(() => card('c').count()).toBe(0);
  expect(sent).toEqual([
    { region: 'eu-west' },
    { with: 'b', confirm: 'c' },
    { gone: true, confirm: 'c' },
  ]);
  await world.close(page);
});

it('shows failover between hosts and changes the replication mode', async () => {
  const page = await world.newPage();
  await page.goto('/p/default/clusters/kept');
  await page.getByRole('region', { name: 'Protection' }).waitFor();
  await page.getByText('Survives the loss of a host: No. Mainstay has only one host.').waitFor();

  const read = <T>(path: string) =>
    page.evaluate(
      async (p) => (await fetch(`/api/v1/${p}?project=default`)).json() as Promise<T>,
      path,
    );
  const [cluster, login] = [
    await read<Cluster>('clusters/kept'),
    await read<object>('clusters/kept/credentials'),
  ];
  const nodes = [{ name: 'kept-2', can_take_over: false, reason: 'its host does not answer' }];
  const failover: HostFailover = {
    ready: false,
    replication: 'sync',
    sentence: 'no replica takes over by itself if the host of the primary is lost',
    nodes,
  };
  const steps = [
    { title: 'Wait until the old primary cannot accept writes', seconds: 5.1 },
    { title: 'Choose the replica with the most data' },
    { title: 'Promote the replica' },
  ];
  failover.timeline = { under_way: true, from: 'kept-1', steps };
  await page.route('**/api/v1/clusters/kept?*', (route) => {
    Object.assign(failover, route.request().postDataJSON());
    return route.fulfill({ json: { ...cluster, host_failover: failover } });
  });
  await page.route('**/api/v1/clusters/kept/credentials?*', (route) =>
    route.fulfill({ json: { ...login, all_hosts_url: 'postgresql://a:1,b:1' } }),
  );
  // The event stream would bring the real cluster back.
  await page.route('**/api/v1/events?*', () => undefined);
  await page.reload();
  await page
    .getByText('Survives the loss of a host: No. No replica takes over by itself')
    .waitFor();
  await page.getByRole('button', { name: 'Show password' }).click();
  await expect
    .poll(() => page.getByRole('textbox', { name: 'the URL with all hosts' }).inputValue())
    .toBe('postgresql://a:1,b:1');

  await page.goto('/p/default/clusters/kept/nodes');
  await page.getByText('Node kept-2 cannot take over: its host does not answer.').waitFor();
  await page
    .getByRole('region', { name: 'Failover in progress' })
    .getByText('In progress', { exact: true })
    .waitFor();
  await page.screenshot({ path: join(SHOTS, 'failover-under-way.png') });
  const ended = steps.map((step) => ({ seconds: 0.3, ...step }));
  failover.timeline = {
    under_way: false,
    at: new Date().toISOString(),
    from: 'kept-1',
    to: 'kept-2',
    steps: ended,
    lost: 'No acknowledged write was lost',
  };
  await page.reload();
  await page
    .getByRole('region', { name: 'Last failover' })
    .getByText('from kept-1 to kept-2 in 5.7 s')
    .waitFor();
  await page.screenshot({ path: join(SHOTS, 'failover-last.png') });

  await page.goto('/p/default/clusters/kept/settings');
  await page.getByRole('radio', { name: 'Strict' }).check();
  expect(failover.replication).toBe('sync');
  await page.getByRole('button', { name: 'Change mode' }).click();
  await expect.poll(() => failover.replication).toBe('strict');
  await world.close(page);
});
