import type { Curves } from '~/api/schema';
import { bytes, count, engineBytes, percent } from '~/shared/lib/bytes';
import { duration } from '~/shared/lib/time';
import type { Mark } from '~/shared/ui/plot';
import type { Metric } from './model';

const number = (n: number) => `${Math.round(n * 10) / 10}`;
const cpus = (n: number) => count(Math.round(n * 100) / 100, 'CPU');
const rate = (n: number) => `${number(n)}/s`;
const pace = (n: number) => `${bytes(n)}/s`;

export const metrics: readonly Metric[] = [
  { name: 'cpus', title: 'CPU', format: cpus, least: 1 },
  { name: 'cpu_percent', title: 'Share of the host’s CPUs', format: percent, max: 100 },
  { name: 'memory_bytes', title: 'Memory', format: engineBytes, least: 1000 },
  { name: 'data_bytes', title: 'Database size', format: engineBytes, least: 1000, optional: true },
  { name: 'disk_percent', title: 'Host disk', format: percent, max: 100 },
  { name: 'connections', title: 'Connections', format: number, least: 10 },
  {
    name: 'operations_per_second',
    title: 'Transactions or commands',
    format: rate,
    least: 10,
    optional: true,
  },
  { name: 'cache_hit_percent', title: 'Cache hits', format: percent, max: 100, optional: true },
  { name: 'evictions_per_second', title: 'Evictions', format: rate, least: 10, optional: true },
  {
    name: 'network_received_bytes_per_second',
    title: 'Network received',
    format: pace,
    least: 1000,
    optional: true,
  },
  {
    name: 'network_sent_bytes_per_second',
    title: 'Network sent',
    format: pace,
    least: 1000,
    optional: true,
  },
  { name: 'disk_read_bytes_per_second', title: 'Disk read', format: pace, least: 1000 },
  { name: 'disk_written_bytes_per_second', title: 'Disk written', format: pace, least: 1000 },
  {
    name: 'lag_bytes',
    title: 'Replication lag, bytes',
    format: bytes,
    least: 1000,
    replicas: true,
  },
  {
    name: 'lag_seconds',
    title: 'Replication lag, seconds',
    format: duration,
    least: 10,
    replicas: true,
  },
  { name: 'host_cpu_percent', title: 'Host CPU', format: percent, max: 100, optional: true },
  { name: 'host_memory_percent', title: 'Host memory', format: percent, max: 100, optional: true },
];

/** Leaves out the optional metrics that no node has a value for. CPU is a percentage only while the size of a host is unknown. */
export function metricsOf(curves: Curves): Metric[] {
  const unused = curves.nodes.every((n) => n.series['cpus']) ? 'cpu_percent' : 'cpus';
  return metrics.filter(
    (m) =>
      m.name !== unused &&
      (!m.optional || curves.nodes.some((n) => n.series[m.name]?.some((value) => value !== null))),
  );
}

/** Returns the events to mark in a chart. A backup gets only a small mark, because many labelled lines would hide the curves. */
export const marksOf = (curves: Curves): Mark[] =>
  (curves.marks ?? []).map(({ at, kind }) => ({
    at: Date.parse(at) / 1000,
    label: kind,
    minor: kind === 'backup',
  }));
