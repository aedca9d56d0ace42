import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import type { AllowEntry, Operation, Plan } from '~/api/schema';
import { trackOperation } from '~/features/operations';

/** The allow-list with its ETag as `tag`. `useSetAllowList` sends the tag back, and fails if somebody else has changed the list. */
export const allowListQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'allow-list'),
    queryFn: async () => {
      const { data, tag } = await readWithEtag(
        api.GET('/api/v1/clusters/{id}/allow-list', {
          params: { path: { id: cluster }, query: { project } },
        }),
      );
      return { ...data, tag };
    },
    staleTime: 0,
  });

/** A dry run of setting the allow-list. */
export const allowPlanQuery = (project: string, cluster: string, list: readonly AllowEntry[]) =>
  queryOptions({
    queryKey: keys.plan(project, 'clusters', cluster, 'allow-plan', { list }),
    queryFn: async () => {
      const params = { path: { id: cluster }, query: { project, dry_run: 'true' } };
      return (await readBody(
        api.PUT('/api/v1/clusters/{id}/allow-list', {
          params,
          body: { allow_list: [...list], clear: list.length === 0 },
        }),
      )) as Plan;
    },
    retry: false,
    gcTime: 0,
  });

export function useSetAllowList(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ list, tag }: { list: readonly AllowEntry[]; tag?: string }) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/allow-list', {
          params: { path: { id: cluster }, query: { project }, header: { 'If-Match': tag } },
          // The dialog has the user confirm an empty list.
          body: { allow_list: [...list], clear: list.length === 0 },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export const tlsQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'tls'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/tls', {
          params: { path: { id: cluster }, query: { project } },
        }),
      ),
    refetchInterval: 5000,
    staleTime: 0,
  });

/** A dry run of changing whether TLS is required. */
export const tlsPlanQuery = (project: string, cluster: string, requireTls: boolean) =>
  queryOptions({
    queryKey: keys.plan(project, 'clusters', cluster, 'tls-plan', { requireTls }),
    queryFn: async () => {
      const params = { path: { id: cluster }, query: { project, dry_run: 'true' } };
      return (await readBody(
        api.PUT('/api/v1/clusters/{id}/tls', { params, body: { require_tls: requireTls } }),
      )) as Plan;
    },
    retry: false,
    gcTime: 0,
  });

export function useSetTls(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (requireTls: boolean) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/tls', {
          params: { path: { id: cluster }, query: { project } },
          body: { require_tls: requireTls },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export const LOG_LINES = 200;

export const connectionLogQuery = (
  project: string,
  cluster: string,
  filter: { address?: string; refused?: string },
) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'connections', filter),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/connections', {
          params: {
            path: { id: cluster },
            query: { project, lines: String(LOG_LINES), ...filter },
          },
        }),
      ),
    refetchInterval: 5000,
    staleTime: 0,
  });
