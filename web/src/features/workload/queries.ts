import { keepPreviousData, queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';
import type { DbSession, ExplainQuery } from '~/api/schema';

export const sessionsQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'sessions'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/sessions', {
          params: { path: { id: cluster }, query: { project } },
        }),
      ),
    refetchInterval: 3000,
    staleTime: 0,
    gcTime: 0,
  });

export type Ending = 'cancel' | 'terminate';

export function useEndSession(
  project: string,
  cluster: string,
  { node, id }: DbSession,
  verb: Ending,
) {
  const client = useQueryClient();
  const params = { path: { id: cluster, node, session: String(id) }, query: { project } };
  return useMutation({
    mutationFn: () =>
      readBody(
        api.POST(`/api/v1/clusters/{id}/nodes/{node}/sessions/{session}/${verb}`, { params }),
      ),
    onSettled: () =>
      void client.invalidateQueries({ queryKey: sessionsQuery(project, cluster).queryKey }),
  });
}

export const topQueriesQuery = (
  project: string,
  cluster: string,
  period: { since?: string; until?: string },
) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'top-queries', period),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/top-queries', {
          params: { path: { id: cluster }, query: { project, ...period } },
        }),
      ),
    refetchInterval: period.until ? false : 30_000,
    staleTime: 0,
    placeholderData: keepPreviousData,
  });

/** The calls and times of one recorded query over a period. `query` is its ID. */
export const trendQuery = (
  project: string,
  cluster: string,
  query: string,
  period: { since?: string; until?: string },
) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'query-trend', { query, ...period }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/top-queries/{query}', {
          params: { path: { id: cluster, query }, query: { project, ...period } },
        }),
      ),
    refetchInterval: period.until ? false : 30_000,
    staleTime: 0,
    placeholderData: keepPreviousData,
  });

/** Asks for the execution plan of the recorded query with the ID `query`. */
export function useExplain(project: string, cluster: string, query: string) {
  const params = { path: { id: cluster, query }, query: { project } };
  return useMutation({
    mutationFn: (body: ExplainQuery) =>
      readBody(api.POST('/api/v1/clusters/{id}/top-queries/{query}/plan', { params, body })),
  });
}

/** The index advice. It reads the catalogues of every node, so it is loaded only when its view is opened. */
export const indexAdviceQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'index-advice'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/index-advice', {
          params: { path: { id: cluster }, query: { project } },
        }),
      ),
    staleTime: 0,
    refetchOnWindowFocus: false,
  });

/** The largest tables or keys. Finding them scans keys or catalogues, so they are loaded only when their view is opened. */
export const largestQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'largest'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/largest', {
          params: { path: { id: cluster }, query: { project } },
        }),
      ),
    staleTime: 0,
    refetchOnWindowFocus: false,
  });
