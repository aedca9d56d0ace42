import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import type { Operation, Plan } from '~/api/schema';
import { trackOperation } from '~/features/operations';

/** The changed settings by name. `null` resets a setting to its default. */
type Draft = Readonly<Record<string, string | null>>;

export const settingsQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'settings'),
    queryFn: async () => {
      const { data, tag } = await readWithEtag(
        api.GET('/api/v1/clusters/{id}/settings', {
          params: { path: { id: cluster }, query: { project } },
        }),
      );
      return { ...data, tag };
    },
    staleTime: 0,
  });

export const settingsPlanQuery = (project: string, cluster: string, settings: Draft) =>
  queryOptions({
    queryKey: keys.plan(project, 'clusters', cluster, 'settings-plan', { settings }),
    queryFn: async () => {
      const params = { path: { id: cluster }, query: { project, dry_run: 'true' } };
      return (await readBody(
        api.PATCH('/api/v1/clusters/{id}/settings', { params, body: { settings } }),
      )) as Plan;
    },
    retry: false,
    gcTime: 0,
  });

export function usePatchSettings(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ settings, tag }: { settings: Draft; tag?: string }) =>
      readBody(
        api.PATCH('/api/v1/clusters/{id}/settings', {
          params: { path: { id: cluster }, query: { project }, header: { 'If-Match': tag } },
          body: { settings },
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({
        queryKey: keys.part(project, 'clusters', cluster, 'settings'),
      });
    },
  });
}

export const extensionsQuery = (project: string, cluster: string, database?: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'extensions', { database }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/extensions', {
          params: { path: { id: cluster }, query: { project, database, limit: '500' } },
        }),
      ),
  });

/** Adds an extension to a database if `wanted` is true, and removes it otherwise. Without `database`, it is the cluster's own database. */
export function useSetExtension(project: string, cluster: string, database?: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ name, wanted }: { name: string; wanted: boolean }) =>
      wanted
        ? readBody(
            api.POST('/api/v1/clusters/{id}/extensions', {
              params: { path: { id: cluster }, query: { project } },
              body: { name, database },
            }),
          )
        : readBody(
            api.DELETE('/api/v1/clusters/{id}/extensions/{name}', {
              params: { path: { id: cluster, name }, query: { project, database } },
            }),
          ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}
