import type { Curves, Host, Node, NodeCurves, SizePlan } from '~/api/schema';

/** The plan that sets a node's size. A node without one shares its whole host. */
export const ownPlan = (node: Pick<Node, 'size'>): SizePlan | undefined =>
  node.size && !node.size.shared ? node.size : undefined;

const hostCapacity = (node: Node | undefined, hosts: readonly Host[]) =>
  hosts.find((host) => host.name === node?.host)?.capacity;

/** What a node may use: its plan, or else the CPUs and the memory of its host. */
export function capacityOf(
  node: Node,
  hosts: readonly Host[],
): { cpus?: number; memory?: number; disk?: number } {
  const plan = ownPlan(node);
  if (plan) return { cpus: plan.cpus, memory: plan.memory_bytes, disk: plan.storage_bytes };
  const host = hostCapacity(node, hosts);
  return { cpus: host?.cpus, memory: host?.memory_bytes };
}

/** Adds the series `cpus`, the number of busy CPUs, to each node whose host is known. The server sends a percentage of the host. */
export function withCpus(curves: Curves, nodes: readonly Node[], hosts: readonly Host[]): Curves {
  const convert = (curve: NodeCurves): NodeCurves => {
    const cpus = hostCapacity(
      nodes.find((node) => node.id === curve.id),
      hosts,
    )?.cpus;
    if (!cpus) return curve;
    const add = (series: NodeCurves['series']) => ({
      ...series,
      cpus: (series['cpu_percent'] ?? []).map((value) =>
        value === null ? null : (value * cpus) / 100,
      ),
    });
    return { ...curve, series: add(curve.series), maxima: curve.maxima && add(curve.maxima) };
  };
  return { ...curves, nodes: curves.nodes.map(convert) };
}
