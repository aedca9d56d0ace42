import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';
import { polled } from '~/api/polling';
import type { Operation, SetRehearsalSchedule } from '~/api/schema';
import { trackOperation, operationQuery } from '~/features/operations';

export const recoveryKeysQuery = (project: string) =>
  queryOptions({
    queryKey: keys.part(project, 'projects', project, 'recovery-keys'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/projects/{id}/recovery-keys', {
          params: { path: { id: project }, query: {} },
        }),
      ),
    ...polled(10_000),
    retry: false,
  });

/** Returns a function that reloads the projects after a change of keys, and tracks the operation with the given ID, if any. */
function useChanged(project: string) {
  const client = useQueryClient();
  return async (operation?: string) => {
    await client.invalidateQueries({ queryKey: keys.all(project, 'projects') });
    if (operation)
      trackOperation(client, project, await client.fetchQuery(operationQuery(project, operation)));
  };
}

/** Exports the project's recovery key. Here and below, `gcTime: 0` removes a key from the cache as soon as it is no longer shown. */
export function useExportKey(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: () =>
      readBody(
        api.POST('/api/v1/projects/{id}/recovery-key', {
          params: { path: { id: project }, query: {} },
        }),
      ),
    onSuccess: () => changed(),
  });
}

export function useExportKit(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: () =>
      readBody(
        api.POST('/api/v1/projects/{id}/recovery-kit', {
          params: { path: { id: project }, query: {} },
        }),
      ),
    onSuccess: () => changed(),
  });
}

export function useRotateKey(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: (key: string) =>
      readBody(
        api.POST('/api/v1/projects/{id}/recovery-keys/rotate', {
          params: { path: { id: project }, query: {}, header: { 'Idempotency-Key': key } },
        }),
      ),
    onSuccess: (made) => changed(made.operation),
  });
}

export function useAddKey(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: ({ key, name }: { key: string; name: string }) =>
      readBody(
        api.POST('/api/v1/projects/{id}/recovery-keys', {
          params: { path: { id: project }, query: {}, header: { 'Idempotency-Key': key } },
          body: { name },
        }),
      ),
    onSuccess: (made) => changed(made.operation),
  });
}

export function useRemoveKey(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (name: string) =>
      readBody(
        api.DELETE('/api/v1/projects/{id}/recovery-keys/{name}', {
          params: { path: { id: project, name }, query: {} },
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.all(project, 'projects') });
    },
  });
}

/** Tests whether a recovery key opens the backups in a storage. Here `key` is the recovery key, not an idempotency key. */
export function useTryKey(project: string) {
  return useMutation({
    gcTime: 0,
    mutationFn: ({ key, storage }: { key: string; storage: string }) =>
      readBody(
        api.POST('/api/v1/recoveries/look', {
          params: { query: { project } },
          body: { key, storage },
        }),
      ),
  });
}

/** The backups of Mainstay's own data (the control plane). Only administrators may read them. */
export const ownBackupsQuery = queryOptions({
  queryKey: ['system', 'backups'],
  queryFn: () => readBody(api.GET('/api/v1/system/backups', { params: { query: {} } })),
  ...polled(10_000),
  retry: false,
});

export function useBackUpOwn() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () => readBody(api.POST('/api/v1/system/backups', { params: { query: {} } })),
    onSuccess: () => client.invalidateQueries({ queryKey: ownBackupsQuery.queryKey }),
  });
}

/** Exports the kit that opens Mainstay's own backups. With `rotate`, its key is replaced first; `key` is the idempotency key for that. */
export function useExportControlPlaneKit() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: async ({ rotate, key }: { rotate: boolean; key: string }) => {
      if (rotate) {
        const operation = await readBody(
          api.POST('/api/v1/system/recovery-key/rotate', {
            params: { query: {}, header: { 'Idempotency-Key': key } },
          }),
        );
        trackOperation(client, 'default', operation as Operation);
      }
      return readBody(api.POST('/api/v1/system/recovery-kit', { params: { query: {} } }));
    },
    onSettled: () => client.invalidateQueries({ queryKey: ownBackupsQuery.queryKey }),
  });
}

/** Confirms that the kit is saved, by sending the recovery key in it. */
export function useConfirmControlPlaneKit() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (key: string) =>
      readBody(
        api.POST('/api/v1/system/recovery-kit/confirm', { params: { query: {} }, body: { key } }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: ownBackupsQuery.queryKey }),
  });
}

/** The recovery rehearsals. They are polled more often while one waits or runs. */
export const rehearsalsQuery = queryOptions({
  queryKey: ['system', 'rehearsals'],
  queryFn: () => readBody(api.GET('/api/v1/system/rehearsals', { params: { query: {} } })),
  refetchInterval: ({ state: { data } }) => (data?.requested_at ? 2000 : 30_000),
  staleTime: 0,
  retry: false,
});

export function useStartRehearsal() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () => readBody(api.POST('/api/v1/system/rehearsals', { params: { query: {} } })),
    onSettled: () => client.invalidateQueries({ queryKey: rehearsalsQuery.queryKey }),
  });
}

export function useScheduleRehearsals() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (body: SetRehearsalSchedule) =>
      readBody(api.PUT('/api/v1/system/rehearsal-schedule', { params: { query: {} }, body })),
    onSuccess: () => client.invalidateQueries({ queryKey: rehearsalsQuery.queryKey }),
  });
}

/** Loads a report for download. It is a mutation so that it runs only on a click. */
export const useRehearsalReport = (id: string) =>
  useMutation({
    mutationFn: () =>
      readBody(
        api.GET('/api/v1/system/rehearsals/{id}/report', { params: { path: { id }, query: {} } }),
      ),
  });
