import { expect, it } from 'vitest';
import type { EngineEntry, Host, PlannedCluster, SizePlan } from '~/api/schema';
import { timeZone } from '~/features/maintenance';
import type { CreateSearch } from '~/search';
import {
  attachmentOf,
  chosen,
  createBody,
  dryRunBody,
  modeNotes,
  nameFault,
  nodesOf,
  nodesText,
  optionsOf,
  planText,
  priceText,
  rentBlocked,
  safetyLines,
  togetherText,
} from './create';

const engine = (name: string, available = true): EngineEntry =>
  ({
    name,
    available,
    versions: available ? ['17', '15'] : [],
    modes: ['single', 'primary-replica'],
    capabilities: name === 'postgres' ? ['point_in_time'] : [],
  }) as unknown as EngineEntry;

it.each(['a', 'Shop', '1shop', 'shop-', 'a'.repeat(41), 'sh op', '<script>'])(
  '%s is no name',
  (name) => {
    expect(nameFault(name, [], 'default')).toMatch(/^Use 2 to 40/);
  },
);

it('names what is taken, and lets the rest be', () => {
  expect(nameFault('shop', ['shop'], 'default')).toBe('shop already exists in default.');
  expect(nameFault('shop-2', ['shop'], 'default')).toBeUndefined();
});

it('chooses an engine that Mainstay can install like any other, and asks for the install', () => {
  const builds = ['9.1', '10.0'].map((version) => ({ version, extensions: [], download_bytes: 1 }));
  const installable = { ...engine('valkey', false), builds } as unknown as EngineEntry;
  expect(chosen({}, [installable, engine('postgres')])?.engine.name).toBe('postgres');
  const body = (search: CreateSearch) => dryRunBody(chosen(search, [installable])!, search);
  expect(body({})).toMatchObject({ engine: 'valkey', install: true });
  expect([undefined, '9', '9.1', '8'].map((version) => body({ version }).version)).toEqual([
    undefined,
    '9',
    '9.1',
    undefined,
  ]);
});

it('takes an experimental engine only when it is asked for', () => {
  const trial = { ...engine('clickhouse'), experimental: 'Not tested.' };
  expect(
    chosen({}, [trial, engine('etcd'), engine('valkey'), engine('postgres')])?.engine.name,
  ).toBe('postgres');
  expect(chosen({}, [trial])).toBeUndefined();
  expect(chosen({ engine: 'clickhouse' }, [trial])?.engine).toBe(trial);
});

it('asks for PostGIS only with a version that has such a build', () => {
  const postgres = {
    ...engine('postgres'),
    builds: [{ version: '17', extensions: ['pgvector', 'postgis'] }],
  } as unknown as EngineEntry;
  expect(dryRunBody(chosen({ postgis: true, version: '17' }, [postgres])!, {})).toMatchObject({
    version: '17+postgis',
    install: true,
  });
  expect(dryRunBody(chosen({ postgis: true, version: '15' }, [postgres])!, {}).version).toBe('15');
});

it('never chooses what is not available, and forgives an address that does', () => {
  const engines = [engine('mysql', false), engine('postgres')];
  const choice = chosen({ engine: 'mysql', version: '99', mode: 'sharded' }, engines)!;
  expect([choice.engine.name, choice.version, choice.mode, choice.replicas]).toEqual([
    'postgres',
    undefined,
    'primary-replica',
    1,
  ]);
  expect(chosen({}, [engine('mysql', false)])).toBeUndefined();
});

it('asks for a host only if it exists, and warns only if the nodes share one', () => {
  const on = (host: string | undefined, ...names: string[]) =>
    chosen(
      { host },
      [engine('postgres')],
      undefined,
      names.map((name) => ({ name }) as Host),
    )!;
  expect(
    [on('b', 'a', 'b'), on('gone', 'a', 'b'), on('b')].map((c) => dryRunBody(c, {}).hosts),
  ).toEqual([['b'], undefined, ['b']]);
  expect(togetherText(on(undefined, 'a'))).toMatch(/^Both nodes will run on this machine/);
  expect(togetherText(on('b', 'a', 'b'))).toMatch(/^Both nodes will run on host b/);
  expect(togetherText(on(undefined, 'a', 'b'))).toBeUndefined();
  expect(
    togetherText({ ...on(undefined, 'a', 'b'), mode: 'multi-primary', replicas: 2 }),
  ).toBeUndefined();
});

it('orders machines with a build, and without a plan or a host', () => {
  const order = { provider: 'hz', region: 'fsn1', plan: 'cx23', price_per_month: 4.75 };
  const postgres = {
    ...engine('postgres'),
    builds: [{ version: '18', extensions: [], installed: false }],
  } as unknown as EngineEntry;
  const choice = chosen({ plan: 'small', host: 'a', version: '15' }, [postgres], undefined, [], {
    order,
  })!;
  expect(dryRunBody(choice, {})).toEqual({
    engine: 'postgres',
    install: true,
    schedule: { time_zone: timeZone() },
    mode: 'primary-replica',
    auto_failover: true,
    replicas: 1,
    machines: order,
  });
  expect([rentBlocked(choice), togetherText(choice)]).toEqual([undefined, undefined]);
  expect(rentBlocked({ ...choice, rented: {} })).toMatch(/^Choose a region/);
  expect(rentBlocked(chosen({}, [engine('postgres')], undefined, [], { order })!)).toMatch(
    /no build/,
  );
});

it('asks for no replicas of a single node', () => {
  const choice = chosen({ mode: 'single', replicas: 3 }, [engine('postgres')])!;
  expect(dryRunBody(choice, {})).toMatchObject({ mode: 'single' });
  expect(dryRunBody(choice, {})).not.toHaveProperty('replicas');
});

const planned: PlannedCluster = {
  version: '17',
  require_tls: true,
  backup_times: ['02:00'],
  backup_keep_days: 5,
  backup_storages: ['local', 'far'],
  pitr_keep_days: 3,
  maintenance_window: {
    window: 'mon 01:00-02:00',
    time_zone: 'Etc/GMT+9',
    auto_upgrade: false,
    weekly_restart: false,
  },
  recommended_settings: [],
};

it('sends only the options that were chosen', () => {
  const choice = chosen({}, [engine('postgres')])!;
  const body = (search: CreateSearch) =>
    createBody(choice, search, optionsOf(choice, search, planned));
  for (const field of ['version', 'require_tls', 'storages', 'point_in_time', 'schedule.times'])
    expect(body({})).not.toHaveProperty(field);
  expect(body({}).maintenance_window).toMatchObject({
    window: 'mon 01:00-02:00',
    time_zone: timeZone(),
  });
  expect(
    body({ tls: false, failover: false, pitr: false, hour: 4, storages: ['nas'] }),
  ).toMatchObject({
    require_tls: false,
    auto_failover: false,
    point_in_time: { on: false },
    schedule: { times: ['04:00'] },
    storages: ['nas'],
  });
});

it('names every option that affects safety, and guesses no default', () => {
  const choice = chosen({}, [engine('postgres')])!;
  const lines = (search: CreateSearch, plan?: PlannedCluster) =>
    safetyLines(choice, optionsOf(choice, search, plan), plan);
  expect(lines({})).toEqual(['Automatic failover is on.']);
  expect(lines({}, planned)).toEqual([
    'Automatic failover is on.',
    'TLS is required.',
    `Backed up every day at 02:00 (${timeZone()}), kept 5 days in local, far.`,
    'Point-in-time recovery to any second of the last 3 days.',
    `Maintenance mon 01:00-02:00 (${timeZone()}), without automatic upgrades.`,
  ]);
  expect(
    lines({ failover: false, tls: false, pitr: false }, { ...planned, maintenance_window: null }),
  ).toEqual([
    'Automatic failover is off.',
    'TLS is not required.',
    expect.stringMatching(/^Backed up/),
    'No point-in-time recovery.',
    'No maintenance window, and no automatic upgrades.',
  ]);
});

it('asks for three primaries without point-in-time recovery, and says what the mode promises', () => {
  const several = {
    ...engine('postgres'),
    modes: ['single', 'multi-primary'],
    multi_primary_notes: ['All nodes accept writes.'],
  } as EngineEntry;
  const choice = chosen({ mode: 'multi-primary' }, [several])!;
  expect(nodesText(choice)).toBe('3 primaries');
  const body = dryRunBody(choice, { pitr: true });
  expect([body.replicas, body.point_in_time]).toEqual([2, undefined]);
  expect(modeNotes(several, choice.mode)).toEqual(['All nodes accept writes.']);
});

it('asks for shards without a mode, and never turns their failover off', () => {
  const valkey = { ...engine('valkey'), capabilities: ['shards'] } as unknown as EngineEntry;
  const usual = chosen({ mode: 'sharded' }, [valkey])!;
  expect(dryRunBody(usual, { failover: false })).toEqual({
    engine: 'valkey',
    install: true,
    shards: 3,
    replicas: 1,
    schedule: { time_zone: timeZone() },
  });
  expect(nodesOf(usual)).toBe(6);
  expect(
    dryRunBody(chosen({ mode: 'sharded', shards: 5, replicas: 0 }, [valkey])!, {}),
  ).toMatchObject({ shards: 5, replicas: 0 });
  expect(chosen({ shards: 5, replicas: 0 }, [valkey])).toMatchObject({
    mode: 'primary-replica',
    shards: 1,
    replicas: 1,
  });
});

const plan = (name: string, more: Partial<SizePlan> = {}) =>
  ({
    name,
    title: 'Small',
    cpus: 1,
    memory_bytes: 2 * 2 ** 30,
    storage_bytes: 20 * 2 ** 30,
    shared: false,
    ...more,
  }) as SizePlan;

it('says the size, and the price of all nodes by the hour and the month', () => {
  const choice = chosen({ replicas: 2 }, [engine('postgres')])!;
  expect(nodesOf(choice)).toBe(3);
  expect(priceText(10, nodesOf(choice))).toBe('0.0411/h · 30/month (730 h)');
  expect(priceText(365, 1)).toBe('0.5/h · 365/month (730 h)');
  expect(priceText(100, 1)).toBe('0.137/h · 100/month (730 h)');
  expect(priceText(0, 3)).toBe('0/h · 0/month (730 h)');
  expect(planText(plan('small'))).toBe('Small: 1 CPU, 2 GB memory, 20 GB disk');
  expect(planText(plan('small', { price_per_month: 4.5 }))).toBe(
    'Small: 1 CPU, 2 GB memory, 20 GB disk, 4.5/month',
  );
});

it('asks for a plan only where it is there and has room', () => {
  const plans = [
    plan('this-machine', { shared: true }),
    plan('small'),
    plan('large', { unavailable: 'needs 8GB' }),
  ];
  const asked = (name?: string, known?: SizePlan[]) => {
    const choice = chosen({ plan: name }, [engine('postgres')], known)!;
    return dryRunBody(choice, {}).plan;
  };
  expect(
    ['small', 'large', 'gone', 'this-machine', undefined].map((name) => asked(name, plans)),
  ).toEqual(['small', undefined, undefined, undefined, undefined]);
  expect(asked('small'), 'before the plans are loaded').toBe('small');
});

it('offers no more nodes where there is one mode', () => {
  const alone = { ...engine('clickhouse'), modes: ['single'] } as EngineEntry;
  expect(chosen({ mode: 'primary-replica', replicas: 2 }, [alone])).toMatchObject({
    mode: 'single',
    replicas: 0,
  });
  expect(modeNotes(alone, 'single')).toEqual([]);
});

it('chooses an attached engine only when asked, and sends only what was filled in', () => {
  const engines = [
    { ...engine('camunda'), capabilities: ['attached'] } as unknown as EngineEntry,
    engine('postgres'),
  ];
  expect([{}, { engine: 'camunda' }].map((search) => chosen(search, engines)?.engine.name)).toEqual(
    ['postgres', 'camunda'],
  );
  expect(
    attachmentOf('camunda', 'flows', { url: ' http://zeebe:9600 ', search_ca: ' ' }, '', ''),
  ).toStrictEqual({ name: 'flows', engine: 'camunda', settings: { url: 'http://zeebe:9600' } });
});
