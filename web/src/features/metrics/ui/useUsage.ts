import { useQueries } from '@tanstack/react-query';
import type { Curves, Node } from '~/api/schema';
import { useHosts } from '~/features/hosts';
import { nodeStatus } from '~/shared/lib/nodes';
import { withCpus } from '../capacity';
import { toFull } from '../model';
import { nodeMetricsQuery, useCurves } from '../queries';
import { usageOf } from '../usage';

const NO_CURVES: Curves = { step_seconds: 5, times: [], nodes: [] };
const DISK_INTERVAL = 60_000;

/** In other states, a node may have no data directory, or its host may not answer. */
const isMeasurable = (node: Node) =>
  ['running', 'verifying', 'lagging', 'stopped'].includes(nodeStatus(node));

/** What each node uses, and how much room the fullest of their hosts has left. */
export function useUsage(project: string, cluster: string, nodes: readonly Node[]) {
  const hosts = useHosts(project);
  const lastHour = useCurves(project, cluster, '1h');
  const curves = withCpus(lastHour.isSuccess ? lastHour.data : NO_CURVES, nodes, hosts);
  const queries = nodes.filter(isMeasurable).map((node) => ({
    ...nodeMetricsQuery(project, cluster, node.name),
    refetchInterval: DISK_INTERVAL,
    staleTime: DISK_INTERVAL,
  }));
  const disks = useQueries({ queries }).flatMap((query) => (query.isSuccess ? query.data : []));
  return {
    usage: (node: Node) =>
      usageOf(
        node,
        hosts,
        curves,
        disks.find((disk) => disk.node === node.name),
      ),
    freeBytes:
      disks.length > 0 ? Math.min(...disks.map((disk) => disk.disk_free_bytes)) : undefined,
    untilFull: toFull(curves.nodes),
  };
}
