import type { Cluster, NodeLimit } from '~/api/schema';

/** A limit of the primary. Of several primaries, the one that is nearest to it counts. */
export function limitOf(nodes: Cluster['nodes'] | undefined, name: NodeLimit['name']): NodeLimit | undefined {
  const limits = (nodes ?? []).filter((n) => n.role === 'primary').flatMap((n) => n.limits ?? []);
  return limits.filter((l) => l.name === name).toSorted((a, b) => b.used / b.max - a.used / a.max)[0];
}

/** The limit that the chart of a metric draws as a line. An engine with a memory limit has its data in memory. */
export function limitLine(nodes: Cluster['nodes'] | undefined, metric: string): number | undefined {
  if (metric === 'connections') return limitOf(nodes, 'connections')?.max;
  return metric === 'data_bytes' ? limitOf(nodes, 'memory')?.max : undefined;
}
