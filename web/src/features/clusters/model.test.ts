import { expect, it } from 'vitest';
import type { Cluster, Node } from '~/api/schema';
import {
  backupBlocked,
  byTrouble,
  filtered,
  needsAttention,
  nodesSentence,
  pitrStart,
  recoverabilityOf,
  titlesOf,
} from './model';

const node = (status: Node['status']) =>
  ({ name: `n-${status}`, status, observed_at: '2026-11-20T13:18:00Z' }) as Node;
const cluster = (name: string, more: Partial<Cluster> = {}): Cluster =>
  ({
    id: `cl_${name}`,
    name,
    engine: 'postgres',
    version: '15.18',
    status: 'running',
    nodes: [node('running')],
    alerts: [],
    recoverability: { to: null, copies: 0, copies_verified: 0, sentence: '' },
    ...more,
  }) as Cluster;

it('puts what needs somebody first, then names', () => {
  const list = [
    cluster('b'),
    cluster('a'),
    cluster('z', { status: 'degraded' }),
    cluster('y', { status: 'failed' }),
    cluster('m', { status: 'unreachable' }),
  ];
  expect(list.toSorted(byTrouble).map((c) => c.name)).toEqual(['y', 'm', 'z', 'a', 'b']);
});

it('counts an alert as trouble although the cluster runs', () => {
  expect(needsAttention(cluster('a'))).toBe(false);
  expect(needsAttention(cluster('a', { alerts: [{ state: 'open' }] as Cluster['alerts'] }))).toBe(
    true,
  );
  expect(
    needsAttention(cluster('a', { alerts: [{ state: 'cleared' }] as Cluster['alerts'] })),
  ).toBe(false);
});

it('filters by all that is asked for together', () => {
  const list = [
    cluster('shop'),
    cluster('cache', { engine: 'valkey', version: '8' }),
    cluster('old', { status: 'stopped' }),
  ];
  expect(filtered(list, { q: 'VALKEY' }).map((c) => c.name)).toEqual(['cache']);
  expect(filtered(list, { engine: 'postgres', status: 'running' }).map((c) => c.name)).toEqual([
    'shop',
  ]);
  expect(filtered(list, { only: 'attention' })).toEqual([]);
});

it('says why point-in-time recovery has not begun, and nothing where it has or is off', () => {
  const kept = (more: object) =>
    pitrStart(
      cluster('a', {
        point_in_time: {
          on: true,
          from: null,
          storages: [{ storage: 'far', trouble: null }],
          ...more,
        } as Cluster['point_in_time'],
      }),
    );
  expect(kept({})).toMatchObject({ tone: 'busy' });
  expect(
    kept({ storages: [{ storage: 'near' }, { storage: 'far', trouble: 'connection refused' }] }),
  ).toMatchObject({
    tone: 'warn',
    text: expect.stringMatching(/not started\. far: connection refused\. /i),
  });
  expect([
    kept({ from: '2026-11-20T13:18:00Z' }),
    kept({ on: false }),
    pitrStart(cluster('a')),
  ]).toEqual([undefined, undefined, undefined]);
});

it('says how the nodes are in one line', () => {
  expect(
    nodesSentence(cluster('a', { nodes: [node('running'), node('running'), node('seeding')] })),
  ).toBe('2 nodes running, 1 seeding');
  expect(nodesSentence(cluster('a', { nodes: [] }))).toBe('No nodes yet');
  expect(
    ['postgres', 'constructor'].map((name) =>
      titlesOf([{ name: 'postgres', title: 'PostgreSQL' }])(name, '1'),
    ),
  ).toEqual(['PostgreSQL 1', 'constructor 1']);
});

it('says of an unreachable cluster from when the news is', () => {
  const now = Date.parse('2026-11-20T13:21:00Z');
  const c = cluster('a', {
    status: 'unreachable',
    recoverability: {
      state: 'unreachable',
      to: '2026-11-20T02:14:00Z',
      copies: 1,
      copies_verified: 1,
      sentence: '',
    },
  });
  expect(recoverabilityOf(c, now, { timeZone: 'UTC' }).text).toBe(
    'The latest restore point is 02:14 today. Mainstay has not reached the cluster for 3 min.',
  );
});

it('backs up a stopped cluster only if its engine can', () => {
  const stopped = cluster('a', { status: 'stopped' });
  expect(backupBlocked(cluster('a'), undefined)).toBeUndefined();
  expect(backupBlocked(stopped, { capabilities: [] })).toBe('a is not running.');
  expect(backupBlocked(stopped, { capabilities: ['stopped_backups'] })).toBeUndefined();
});
