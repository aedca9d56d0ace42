import type { Cluster, NodeLimit } from '~/api/schema';
import { ownPlan } from './capacity';

/** A limit of the primary. Of several primaries, the one that is nearest to it counts. */
function limitOf(nodes: Cluster['nodes'], name: NodeLimit['name']): NodeLimit | undefined {
  const limits = nodes.filter((n) => n.role === 'primary').flatMap((n) => n.limits ?? []);
  return limits
    .filter((l) => l.name === name)
    .toSorted((a, b) => b.used / b.max - a.used / a.max)[0];
}

/** The amount that the plans of all these nodes have in common. */
function planned(
  nodes: Cluster['nodes'],
  amount: 'cpus' | 'memory_bytes' | 'storage_bytes',
): number | undefined {
  const amounts = nodes.map((node) => ownPlan(node)?.[amount]);
  return new Set(amounts).size === 1 ? amounts[0] : undefined;
}

/** The limit that the chart of a metric draws as a line. An engine with a memory limit has its data in memory. */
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
