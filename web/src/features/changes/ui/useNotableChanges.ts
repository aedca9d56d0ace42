import { useInfiniteQuery } from '@tanstack/react-query';
import type { Cluster } from '~/api/schema';
import { useEngine } from '~/features/clusters';
import { filtersOf } from '../model';
import { changesQuery } from '../queries';

/** Whether the cluster has the page of changes. Changes are known only with point-in-time recovery. */
export function useHasChanges(project: string, cluster: Cluster): boolean {
  const isSupported = useEngine(project, cluster)?.capabilities.includes('changes') ?? false;
  return isSupported && !cluster.attached && cluster.status !== 'deleted';
}

/** The newest notable changes, for a time line or a short list. There are none while they are not known. */
export function useNotableChanges(project: string, cluster: Cluster) {
  const enabled = useHasChanges(project, cluster) && Boolean(cluster.point_in_time);
  const { data } = useInfiniteQuery({
    ...changesQuery(project, cluster.name, filtersOf({})),
    enabled,
  });
  const pages = (enabled && data?.pages) || [];
  return { changes: pages.flatMap((page) => page.items), hasOlder: Boolean(pages.at(-1)?.next) };
}
