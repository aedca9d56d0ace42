import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { pollUnlessLive } from '~/api/polling';
import { wholeList } from '~/api/pages';
import type { Backup, Cluster, Operation, Plan } from '~/api/schema';
import { trackOperation } from '~/features/operations';

/** All clusters of the project, including the deleted ones. Callers pick out the deleted clusters themselves. */
export const deletedClustersQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'clusters', { deleted: true }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/clusters', {
            params: { query: { project, deleted: 'true', ...paging } },
          }),
        ),
      ),
    refetchInterval: pollUnlessLive(),
    meta: { belongs: () => true },
  });

/** The backups that are being deleted, or are scheduled for deletion. */
export const goingBackupsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'backups', { going: true }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/backups', {
            params: { query: { project, status: 'deleting', ...paging } },
          }),
        ),
      ),
    refetchInterval: pollUnlessLive(),
    meta: { belongs: (b: Backup) => b.status === 'deleting' },
  });

/**
 * A dry run of restoring a deleted cluster, under the new name `as` unless that is empty. It takes the cluster's ID, because another
 * cluster may have its name by now.
 */
export const undeletePlanQuery = (project: string, id: string, as: string) =>
  queryOptions({
    queryKey: keys.plan(project, 'clusters', id, 'undelete', { as }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/clusters/{id}/undelete', {
          params: { path: { id }, query: { project, dry_run: 'true' } },
          body: as ? { as } : {},
        }),
      )) as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useUndelete(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, as }: { key: string; as: string }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/undelete', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
          body: as ? { as } : {},
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, 'clusters') });
    },
  });
}

/** A dry run of deleting a cluster permanently, with the ETag that `usePurge` sends back. */
export const purgePlanQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.plan(project, 'clusters', id, 'purge'),
    queryFn: async () => {
      const { tag } = await readWithEtag(
        api.GET('/api/v1/clusters/{id}', { params: { path: { id }, query: { project } } }),
      );
      return {
        plan: (await readBody(
          api.DELETE('/api/v1/clusters/{id}', {
            params: { path: { id }, query: { project, dry_run: 'true' } },
            body: { now: true },
          }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function usePurge(project: string, cluster: Cluster) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ tag }: { tag?: string }) =>
      readBody(
        api.DELETE('/api/v1/clusters/{id}', {
          params: { path: { id: cluster.id }, query: { project }, header: { 'If-Match': tag } },
          body: { now: true, confirm: cluster.name },
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, 'clusters') });
    },
  });
}

/** Cancels the deletion of a backup. */
export function useKeep(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (id: string) =>
      readBody(
        api.POST('/api/v1/backups/{id}/undelete', { params: { path: { id }, query: { project } } }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: keys.all(project, 'backups') }),
  });
}
