import { expect, it } from 'vitest';
import type { Host } from '~/api/schema';
import {
  changeOf,
  diskUse,
  draftOf,
  drainBlocked,
  hostOptions,
  mayBeGone,
  memoryUse,
  parseLabels,
  placeText,
  reasonTone,
  removeBlocked,
} from './model';

const host = (name: string, more: Partial<Host> = {}): Host =>
  ({
    name,
    status: 'ready',
    first: false,
    drained: false,
    labels: {},
    node_count: 0,
    ...more,
  }) as Host;

it('names the region where there is one', () => {
  const hosts = [host('a', { region: 'eu' }), host('b')];
  expect(['a', 'b', 'gone'].map((name) => placeText(hosts, name))).toEqual(['a · eu', 'b', 'gone']);
});

it('shows no reason as good', () => {
  expect(
    (['ready', 'drained', 'unreachable', 'unknown'] as const).map((status) =>
      reasonTone(host('a', { status })),
    ),
  ).toEqual(['warn', 'warn', 'bad', 'unknown']);
});

it('draws no bar for what was not measured', () => {
  const capacity = {
    cpus: 2,
    memory_bytes: 8 * 2 ** 30,
    memory_used_bytes: 2 * 2 ** 30,
    memory_planned_bytes: 0,
    disk_total_bytes: 100e9,
    disk_free_bytes: 40e9,
  };
  expect(memoryUse(capacity)).toEqual({ percent: 25, text: '2 GB of 8 GB used' });
  expect(diskUse(capacity)).toEqual({ percent: 60, text: '55.9 GB of 93.1 GB used' });
  expect(memoryUse({ ...capacity, memory_used_bytes: null })).toBeUndefined();
  expect(diskUse({ ...capacity, disk_total_bytes: 0 })).toBeUndefined();
});

it('says why a host takes no node', () => {
  const hosts = [
    host('a'),
    host('b', { region: 'eu' }),
    host('c', { status: 'unreachable' }),
    host('d', { status: 'drained', drained: true }),
  ];
  const options = hostOptions(hosts, 'a');
  expect(options.map((o) => o.label)).toEqual([
    'a (current host)',
    'b · eu',
    'c (unreachable)',
    'd (drained)',
  ]);
  expect(options.filter((o) => !o.disabled).map((o) => o.value)).toEqual(['b']);
});

it('drains again a host whose nodes stayed', () => {
  const both = [host('a'), host('b')];
  expect(drainBlocked(host('a'), [host('a')])).toMatch(/only host/);
  expect(drainBlocked(host('a', { drained: true }), both)).toMatch(/already/);
  expect(drainBlocked(host('a', { drained: true, node_count: 1 }), both)).toBeUndefined();
});

it('gives up nodes only on a host that does not answer', () => {
  const [busy, lost, empty] = [
    host('b', { node_count: 1 }),
    host('b', { node_count: 1, status: 'unreachable' }),
    host('b', { status: 'unreachable' }),
  ];
  expect([busy, lost, empty].map(mayBeGone)).toEqual([false, true, false]);
  expect([busy, lost, empty].map(removeBlocked)).toEqual([
    'Drain the host first: it still has nodes.',
    undefined,
    undefined,
  ]);
  expect(removeBlocked(host('a', { first: true }))).toMatch(/Mainstay itself/);
});

it('reads labels by the line', () => {
  expect(parseLabels(' Rack = 4\n\nnote=a=b\nssd=')).toEqual({
    labels: { rack: '4', note: 'a=b', ssd: '' },
  });
  expect(['rack', '=4', 'a=1\nA=2'].map((text) => parseLabels(text).fault)).toEqual([
    'Write “rack” as key=value.',
    'Write “=4” as key=value.',
    'The key “a” is used twice.',
  ]);
});

it('sends only what was edited', () => {
  const before = draftOf(host('a', { region: 'eu', labels: { rack: '4' } }));
  expect(changeOf(before, before)).toEqual({});
  expect(changeOf(before, { ...before, region: '', labels: '' })).toEqual({
    region: '',
    labels: {},
  });
});
