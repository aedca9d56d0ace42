import { useQuery } from '@tanstack/react-query';
import type { Backup } from '~/api/schema';
import { enginesQuery, isAttached } from '~/features/clusters';

/** Whether a backup is of an attached cluster. Its engine decides, as the cluster may be deleted. */
export function useIsAttached(project: string): (b: Backup) => boolean {
  const { data } = useQuery(enginesQuery(project));
  return (b) => isAttached(data?.items.find((e) => e.name === b.engine));
}
