import { queryOptions, useQuery } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';

export type Range = '15m' | '1h' | '24h' | '7d' | '30d';

/** Whether the range is a day or more. The server then returns averages, which change slowly. */
export const isLong = (range: Range): boolean => range !== '15m' && range !== '1h';

/** The time series of the nodes' metrics. A period without a fixed end is polled. While another period loads, the previous data stays. */
export const curvesQuery = (
  project: string,
  cluster: string,
  period: { range: Range } | { since: string; until?: string },
) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'curves', period),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/metrics', {
          params: { path: { id: cluster }, query: { project, ...period } },
        }),
      ),
    refetchInterval:
      'range' in period ? (isLong(period.range) ? 60_000 : 5000) : !period.until && 60_000,
    staleTime: 0,
    gcTime: 60_000,
    placeholderData: (before) => before,
  });

export const useCurves = (project: string, cluster: string, range: Range = '15m') =>
  useQuery(curvesQuery(project, cluster, { range }));

/** What a node uses now. Its host adds up the files of the data directory for each request. */
export const nodeMetricsQuery = (project: string, cluster: string, node: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'metrics', { node }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/nodes/{node}/metrics', {
          params: { path: { id: cluster, node }, query: { project } },
        }),
      ),
    refetchInterval: 5000,
    staleTime: 0,
  });
