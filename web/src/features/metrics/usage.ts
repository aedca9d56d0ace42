import type { Curves, NodeLimit, SizePlan } from '~/api/schema';
import { count, engineBytes, percent } from '~/shared/lib/bytes';
import { latest } from './model';

/** What a whole cluster uses of something, over the last hour and now. */
export interface Usage {
  label: string;
  values: readonly (number | null)[];
  /** "51 MB"; absent while it is not known. */
  now?: string;
  /** "of 2 GB". */
  of?: string;
  /** Where the drawing ends. */
  top: number;
  /** Near the limit, or at it. */
  tone?: 'warn' | 'bad';
}

type Of = (known: readonly number[]) => number;
const sum: Of = (known) => known.reduce((all, n) => all + n, 0);
const most: Of = (known) => Math.max(...known);

const toneOf = ({ used, max }: Pick<NodeLimit, 'used' | 'max'>): Usage['tone'] => (used >= max ? 'bad' : used >= max * 0.9 ? 'warn' : undefined);

/** CPU and memory of the nodes add up; the fullest disk and the busiest primary count. `machine` is the one that the nodes share, if any. */
export function usageOf(curves: Curves, machine?: SizePlan, connections?: Pick<NodeLimit, 'used' | 'max'>): Usage[] {
  const one = (label: string, metric: string, of: Of, format: (n: number) => string, limit: string | undefined, least: number, nodes = curves.nodes): Usage => {
    const add = (found: readonly (number | null | undefined)[]) => {
      const known = found.filter((v) => v !== null && v !== undefined);
      return known.length > 0 ? of(known) : null;
    };
    const values = curves.times.map((_, i) => add(nodes.map((n) => n.series[metric]?.[i])));
    const now = add(nodes.map((n) => latest(curves, n, metric)));
    return { label, values, now: now === null ? undefined : format(now), of: limit && `of ${limit}`, top: Math.max(least, ...values.map((v) => (v ?? 0) * 1.2)) };
  };
  const disk = machine?.storage_bytes;
  const primaries = curves.nodes.filter((n) => n.role === 'primary');
  const connected = one('Connections', 'connections', most, String, connections && String(connections.max), 10, primaries);
  return [
    one('CPU', 'cpu_percent', sum, percent, machine && count(machine.cpus, 'CPU'), 10),
    one('Memory', 'memory_bytes', sum, engineBytes, machine && engineBytes(machine.memory_bytes), 1000),
    one('Disk', 'disk_percent', most, (n) => (disk ? engineBytes((n / 100) * disk) : percent(n)), disk ? engineBytes(disk) : undefined, 100),
    connections ? { ...connected, now: String(connections.used), tone: toneOf(connections) } : connected,
  ];
}
