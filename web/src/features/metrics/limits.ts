import type { Cluster, NodeLimit } from '~/api/schema';
import { ownPlan } from './capacity';

/** Returns the primary's limit with this name. With several primaries, it is that of the one that has used the largest share of it. */
function limitOf(nodes: Cluster['nodes'], name: NodeLimit['name']): NodeLimit | undefined {
  const limits = nodes.filter((n) => n.role === 'primary').flatMap((n) => n.limits ?? []);
  return limits
    .filter((l) => l.name === name)
    .toSorted((a, b) => b.used / b.max - a.used / a.max)[0];
}

/** Returns the amount in the nodes' plans, or `undefined` unless it is the same for all of them. */
function planned(
  nodes: Cluster['nodes'],
  amount: 'cpus' | 'memory_bytes' | 'storage_bytes',
): number | undefined {
  const amounts = nodes.map((node) => ownPlan(node)?.[amount]);
  return new Set(amounts).size === 1 ? amounts[0] : undefined;
}

/**
 * Returns the limit that the chart of a metric draws as a line. An engine that reports a memory limit keeps its data in memory, so the size
 * of its data is compared with that limit instead of the plan's disk.
 */
export function limitLine(nodes: Cluster['nodes'], metric: string): number | undefined {
  if (metric === 'connections') return limitOf(nodes, 'connections')?.max;
  if (metric === 'cpus' || metric === 'memory_bytes') return planned(nodes, metric);
  if (metric !== 'data_bytes') return undefined;
  const memory = nodes
    .flatMap((node) => node.limits ?? [])
    .filter((limit) => limit.name === 'memory');
  return memory.length > 0
    ? Math.min(...memory.map((limit) => limit.max))
    : planned(nodes, 'storage_bytes');
}
