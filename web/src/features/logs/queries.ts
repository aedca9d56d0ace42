import { queryOptions } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';
import { appended, type Found } from './model';

export interface LogSource {
  project: string;
  cluster: string;
  node: string;
}

export interface LogFilter {
  grep?: string;
  since?: string;
  until?: string;
  severity?: string;
  slow?: 'true';
}

/** The first request searches the whole log. Later ones read only what was written since. */
export const logQuery = (
  { project, cluster, node }: LogSource,
  filter: LogFilter,
  limit: number,
  follow: boolean,
) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'logs', { node, ...filter, limit }),
    queryFn: async ({ client, queryKey, signal }): Promise<Found> => {
      const before = client.getQueryData<Found>(queryKey);
      const query = {
        project,
        ...filter,
        lines: String(limit),
        cursor: before?.cursor || undefined,
      };
      const {
        entries = [],
        matches = 0,
        cursor = '',
      } = await readBody(
        api.GET('/api/v1/clusters/{id}/nodes/{node}/logs', {
          params: { path: { id: cluster, node }, query },
          signal,
        }),
      );
      return before?.cursor
        ? appended(before, { entries, matches, cursor }, limit)
        : { entries, matches, cursor };
    },
    refetchInterval: follow ? 2000 : false,
    refetchOnWindowFocus: false,
    staleTime: 0,
    gcTime: 0,
  });

export function downloadAddress({ project, cluster, node }: LogSource, filter: LogFilter): string {
  const query = new URLSearchParams(
    Object.entries({ project, ...filter }).filter(([, value]) => value),
  );
  return `/api/v1/clusters/${encodeURIComponent(cluster)}/nodes/${encodeURIComponent(node)}/logs/download?${query}`;
}
