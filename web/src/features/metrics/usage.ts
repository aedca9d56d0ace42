import type { Curves, SizePlan } from '~/api/schema';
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
}

type Of = (known: readonly number[]) => number;
const sum: Of = (known) => known.reduce((all, n) => all + n, 0);
const most: Of = (known) => Math.max(...known);

/** Its nodes add up, but for the disk: the fullest counts. `machine` is the one that they all share, if any. `connections` is what each of them takes. */
export function usageOf(curves: Curves, machine?: SizePlan, connections?: number): Usage[] {
  const one = (label: string, metric: string, of: Of, format: (n: number) => string, limit: string | undefined, least: number): Usage => {
    const add = (found: readonly (number | null | undefined)[]) => {
      const known = found.filter((v) => v !== null && v !== undefined);
      return known.length > 0 ? of(known) : null;
    };
    const values = curves.times.map((_, i) => add(curves.nodes.map((n) => n.series[metric]?.[i])));
    const now = add(curves.nodes.map((n) => latest(curves, n, metric)));
    return { label, values, now: now === null ? undefined : format(now), of: limit && `of ${limit}`, top: Math.max(least, ...values.map((v) => (v ?? 0) * 1.2)) };
  };
  const disk = machine?.storage_bytes;
  return [
    one('CPU', 'cpu_percent', sum, percent, machine && count(machine.cpus, 'CPU'), 10),
    one('Memory', 'memory_bytes', sum, engineBytes, machine && engineBytes(machine.memory_bytes), 1000),
    one('Disk', 'disk_percent', most, (n) => (disk ? engineBytes((n / 100) * disk) : percent(n)), disk ? engineBytes(disk) : undefined, 100),
    one('Connections', 'connections', sum, String, connections ? String(connections * curves.nodes.length) : undefined, 10),
  ];
}
