import { expect, it } from 'vitest';
import type { Backup, Cluster, Schedule } from '~/api/schema';
import { clustersWithout, copyable, someNames, usersOf } from './use';

const schedule = (part: Partial<Schedule>) =>
  ({ name: 'default', storages: ['local'], ...part }) as Schedule;
const backup = (id: string, cluster: string, storages: string[], status = 'completed') =>
  ({
    id,
    cluster,
    status,
    created_at: `2026-11-2${id}T00:00:00Z`,
    copies: storages.map((storage) => ({ storage, status })),
  }) as Backup;

it('offers a storage to clusters and groups whose schedules do not use it yet', () => {
  const all = [
    schedule({ cluster: 'shop' }),
    schedule({ cluster: 'shop', name: 'hourly' }),
    schedule({ group: 'all' }),
    schedule({ cluster: 'done', storages: ['local', 'far'] }),
  ];
  expect(usersOf('far', all).map((u) => [u.kind, u.name, u.schedules.length])).toEqual([
    ['clusters', 'shop', 2],
    ['groups', 'all', 1],
  ]);
});

it('copies what is good and not there, the newest first', () => {
  const all = [
    backup('1', 'shop', ['local']),
    backup('2', 'shop', ['local', 'far']),
    backup('3', 'shop', ['local'], 'failed'),
    backup('4', 'shop', ['local']),
    backup('5', 'other', ['local']),
  ];
  expect(copyable('far', ['shop'], all).map((b) => b.id)).toEqual(['4', '1']);
});

it('offers a storage to the clusters that do not use it, except staging copies', () => {
  const cluster = (name: string, part: object = {}) =>
    ({ name, status: 'running', storages: ['local'], ...part }) as Cluster;
  const all = [
    cluster('shop'),
    cluster('done', { storages: ['local', 'far'] }),
    cluster('staging', { copy: {} }),
    cluster('old', { status: 'deleting' }),
    cluster('idle', { status: 'stopped' }),
  ];
  expect(clustersWithout('far', all).map((c) => c.name)).toEqual(['shop', 'idle']);
  expect([someNames(['a', 'b']), someNames(['a', 'b', 'c', 'd', 'e'])]).toEqual([
    'a, b',
    'a, b, c and 2 more',
  ]);
});
