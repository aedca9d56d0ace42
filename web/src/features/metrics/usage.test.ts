import { expect, it } from 'vitest';
import type { Curves, Host, Node } from '~/api/schema';
import { withCpus } from './capacity';
import { limitLine } from './limits';
import { highest, toneOf, usageOf } from './usage';

const GB = 2 ** 30;
const hosts = [
  { name: 'a', capacity: { cpus: 8, memory_bytes: 32 * GB, disk_total_bytes: 90 * GB } },
] as Host[];
const shared = {
  id: 'n',
  host: 'a',
  role: 'primary',
  limits: [{ name: 'connections', used: 36, max: 40 }],
} as Node;
const small = {
  ...shared,
  size: { cpus: 1, memory_bytes: 2 * GB, storage_bytes: 20 * GB },
} as Node;
const curves = {
  step_seconds: 5,
  times: [0, 5],
  nodes: [{ id: 'n', series: { cpu_percent: [null, 10], memory_bytes: [null, GB] } }],
} as unknown as Curves;

const usage = (node: Node, known = hosts) =>
  usageOf(node, known, withCpus(curves, [node], known), {
    data_bytes: 3 * GB,
    disk_free_bytes: 87 * GB,
  });
const texts = (node: Node, known = hosts) =>
  Object.values(usage(node, known)).map((u) => u && `${u.now} ${u.of}`);

it('compares a node with its plan, or with its host if it has none', () => {
  expect(texts(small)).toEqual(['80 % of 1 CPU', '1 GB of 2 GB', '3 GB of 20 GB', '36 of 40']);
  expect(texts(shared)).toEqual(['10 % of 8 CPUs', '1 GB of 32 GB', '3 GB of 90 GB', '36 of 40']);
});

it('does not show room on a disk that other files have filled', () => {
  expect(
    usageOf(shared, hosts, curves, { data_bytes: 3 * GB, disk_free_bytes: 0 }).Disk,
  ).toMatchObject({ of: 'of 3 GB', share: 1 });
});

it('never shows the unknown as zero', () => {
  expect(usage(small, []).CPU).toBeUndefined();
  expect(usage(small).CPU?.history).toEqual([null, 0.8]);
  expect(usageOf(small, hosts, curves).Disk).toBeUndefined();
});

it('shows the node that is nearest to its limit', () => {
  expect(highest([usage(shared), {}, usage(small)], 'Memory')?.of).toBe('of 2 GB');
  expect([35, 36, 40].map((used) => toneOf(used / 40))).toEqual([undefined, 'warn', 'bad']);
});

it('draws the line of a plan only if it holds for every node in the chart', () => {
  expect(
    ['cpus', 'memory_bytes', 'data_bytes', 'connections', 'lag_bytes'].map((metric) =>
      limitLine([small], metric),
    ),
  ).toEqual([1, 2 * GB, 20 * GB, 40, undefined]);
  expect(limitLine([small, shared], 'memory_bytes')).toBeUndefined();
});
