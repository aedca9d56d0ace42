import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { mergeResponse } from '~/api/merge';
import type { NodeSize, Operation, Plan, SetMaintenanceWindow } from '~/api/schema';
import { clusterQuery, type Planned } from '~/features/clusters';
import { trackOperation } from '~/features/operations';

/** A resize or a restart of a cluster, and when it runs. */
export interface Wanted {
  /** Without it, the cluster is restarted. */
  size?: NodeSize;
  /** The days and times in which the work runs. Without them, it starts now. */
  window?: string;
}

export const timeZone = (): string => new Intl.DateTimeFormat().resolvedOptions().timeZone;

/**
 * Starts or schedules the resize or restart. Without `key`, the idempotency key, this is a dry run that returns a plan. `tag` is the
 * cluster's ETag from when that plan was made.
 */
function send(
  project: string,
  id: string,
  { size, window }: Wanted,
  key?: string,
  tag?: string,
): Promise<unknown> {
  const params = {
    path: { id },
    query: { project, dry_run: key ? undefined : 'true' },
    header: { 'If-Match': tag },
  };
  if (window !== undefined)
    return readBody(
      api.PUT('/api/v1/clusters/{id}/maintenance', {
        params,
        body: { window, time_zone: timeZone(), size },
      }),
    );
  const once = { ...params, header: { ...params.header, 'Idempotency-Key': key } };
  return size
    ? readBody(api.POST('/api/v1/clusters/{id}/resize', { params: once, body: size }))
    : readBody(api.POST('/api/v1/clusters/{id}/restart', { params: once }));
}

export const maintenancePlanQuery = (project: string, id: string, wanted: Wanted) =>
  queryOptions({
    queryKey: keys.plan(project, 'clusters', id, 'maintenance', { ...wanted }),
    queryFn: async (): Promise<Planned> => {
      const { tag } = await readWithEtag(
        api.GET('/api/v1/clusters/{id}', { params: { path: { id }, query: { project } } }),
      );
      return { plan: (await send(project, id, wanted)) as Plan, tag };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useMaintenance(project: string, id: string, wanted: Wanted) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) =>
      send(project, id, wanted, key, tag),
    onSuccess: (operation) =>
      wanted.window === undefined
        ? trackOperation(client, project, operation as Operation)
        : client.invalidateQueries({ queryKey: clusterQuery(project, id).queryKey }),
  });
}

export function useCancelMaintenance(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () =>
      readBody(
        api.DELETE('/api/v1/clusters/{id}/maintenance', {
          params: { path: { id }, query: { project } },
        }),
      ),
    onSettled: () => client.invalidateQueries({ queryKey: clusterQuery(project, id).queryKey }),
  });
}

export function useSetWindow(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (body: SetMaintenanceWindow) =>
      readBody(
        api.PATCH('/api/v1/clusters/{id}/maintenance-window', {
          params: { path: { id }, query: { project } },
          body,
        }),
      ),
    onSuccess: (cluster) => mergeResponse(client, project, 'cluster', cluster),
  });
}
