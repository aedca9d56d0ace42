import type { Curves, Host, Node, NodeMetrics } from '~/api/schema';
import { count, engineBytes, percent } from '~/shared/lib/bytes';
import { capacityOf } from './capacity';
import { latest } from './model';

export type Resource = 'CPU' | 'Memory' | 'Disk' | 'Connections';

/** How much a node uses of one resource. */
export interface Usage {
  /** "51 MB". */
  now: string;
  /** "of 2 GB". */
  of?: string;
  /** The used part of the capacity, where 1 is all of it. */
  share?: number;
  /** The values of the last hour. */
  history?: readonly (number | null)[];
}

/** A resource that was not measured is absent. */
export type NodeUsage = Partial<Record<Resource, Usage>>;

function compare(
  used: number | null | undefined,
  max: number | undefined,
  format: (n: number) => string,
  history?: Usage['history'],
): Usage | undefined {
  if (used === null || used === undefined) return undefined;
  return {
    now: format(used),
    history,
    ...(max ? { of: `of ${format(max)}`, share: used / max } : {}),
  };
}

/** Compares what a node uses with its plan, or with its host if it has no plan. `curves` must have the series `cpus`. */
export function usageOf(
  node: Node,
  hosts: readonly Host[],
  curves: Curves,
  disk?: Pick<NodeMetrics, 'data_bytes' | 'disk_free_bytes'>,
): NodeUsage {
  const capacity = capacityOf(node, hosts);
  const curve = curves.nodes.find((c) => c.id === node.id);
  const connections = node.limits?.find((limit) => limit.name === 'connections');
  const cpu = compare(
    latest(curves, curve, 'cpus'),
    capacity.cpus,
    (n) => count(n, 'CPU'),
    curve?.series['cpus'],
  );
  // Without a plan, a node can only grow into what the other files of its host leave free.
  const diskSize = capacity.disk ?? (disk && disk.data_bytes + disk.disk_free_bytes);
  return {
    CPU: cpu?.share === undefined ? undefined : { ...cpu, now: percent(cpu.share * 100) },
    Memory: compare(
      latest(curves, curve, 'memory_bytes'),
      capacity.memory,
      engineBytes,
      curve?.series['memory_bytes'],
    ),
    Disk: compare(disk?.data_bytes, diskSize, engineBytes),
    Connections: compare(
      connections?.used ?? latest(curves, curve, 'connections'),
      connections?.max,
      String,
      curve?.series['connections'],
    ),
  };
}

/** Each node has its own limits, so the node that is nearest to one stands for the cluster. */
export const highest = (nodes: readonly NodeUsage[], resource: Resource): Usage | undefined =>
  nodes
    .flatMap((node) => node[resource] ?? [])
    .toSorted((a, b) => (b.share ?? 0) - (a.share ?? 0))[0];

export const toneOf = (share = 0): 'warn' | 'bad' | undefined =>
  share >= 1 ? 'bad' : share >= 0.9 ? 'warn' : undefined;
