import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, ask } from '~/api/client';
import { keys } from '~/api/keys';
import { polled } from '~/api/pace';
import type { Operation, SetRehearsalSchedule } from '~/api/schema';
import { began, operationQuery } from '~/features/operations';

export const recoveryKeysQuery = (project: string) =>
  queryOptions({
    queryKey: keys.part(project, 'projects', project, 'recovery-keys'),
    queryFn: () => ask(api.GET('/api/v1/projects/{id}/recovery-keys', { params: { path: { id: project }, query: {} } })),
    ...polled(10_000),
    retry: false,
  });

function useChanged(project: string) {
  const client = useQueryClient();
  return async (operation?: string) => {
    await client.invalidateQueries({ queryKey: keys.all(project, 'projects') });
    if (operation) began(client, project, await client.fetchQuery(operationQuery(project, operation)));
  };
}

/** None of these answers is kept: a key lives only where it is shown. */
export function useExportKey(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: () => ask(api.POST('/api/v1/projects/{id}/recovery-key', { params: { path: { id: project }, query: {} } })),
    onSuccess: () => changed(),
  });
}

export function useExportKit(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: () => ask(api.POST('/api/v1/projects/{id}/recovery-kit', { params: { path: { id: project }, query: {} } })),
    onSuccess: () => changed(),
  });
}

export function useRotateKey(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: (key: string) => ask(api.POST('/api/v1/projects/{id}/recovery-keys/rotate', { params: { path: { id: project }, query: {}, header: { 'Idempotency-Key': key } } })),
    onSuccess: (made) => changed(made.operation),
  });
}

export function useAddKey(project: string) {
  const changed = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: ({ key, name }: { key: string; name: string }) =>
      ask(api.POST('/api/v1/projects/{id}/recovery-keys', { params: { path: { id: project }, query: {}, header: { 'Idempotency-Key': key } }, body: { name } })),
    onSuccess: (made) => changed(made.operation),
  });
}

export function useRemoveKey(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (name: string) => ask(api.DELETE('/api/v1/projects/{id}/recovery-keys/{name}', { params: { path: { id: project, name }, query: {} } })),
    onSuccess: (operation) => {
      began(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.all(project, 'projects') });
    },
  });
}

export function useTryKey(project: string) {
  return useMutation({
    gcTime: 0,
    mutationFn: ({ key, storage }: { key: string; storage: string }) => ask(api.POST('/api/v1/recoveries/look', { params: { query: { project } }, body: { key, storage } })),
  });
}

/** Mainstay's own backups, which only who runs the installation sees. */
export const ownBackupsQuery = queryOptions({
  queryKey: ['system', 'backups'],
  queryFn: () => ask(api.GET('/api/v1/system/backups', { params: { query: {} } })),
  ...polled(30_000),
  retry: false,
});

export function useBackUpOwn() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () => ask(api.POST('/api/v1/system/backups', { params: { query: {} } })),
    onSuccess: (now) => client.setQueryData(ownBackupsQuery.queryKey, now),
  });
}

/** With `rotate`, the key is replaced first. The kit lives only where it is shown. */
export function useExportControlPlaneKit() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: async ({ rotate, key }: { rotate: boolean; key: string }) => {
      if (rotate) {
        const operation = await ask(api.POST('/api/v1/system/recovery-key/rotate', { params: { query: {}, header: { 'Idempotency-Key': key } } }));
        began(client, 'default', operation as Operation);
      }
      return ask(api.POST('/api/v1/system/recovery-kit', { params: { query: {} } }));
    },
    onSettled: () => client.invalidateQueries({ queryKey: ownBackupsQuery.queryKey }),
  });
}

export function useConfirmControlPlaneKit() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (key: string) => ask(api.POST('/api/v1/system/recovery-kit/confirm', { params: { query: {} }, body: { key } })),
    onSuccess: (now) => client.setQueryData(ownBackupsQuery.queryKey, now),
  });
}

export const rehearsalsQuery = queryOptions({
  queryKey: ['system', 'rehearsals'],
  queryFn: () => ask(api.GET('/api/v1/system/rehearsals', { params: { query: {} } })),
  refetchInterval: ({ state: { data } }) => (data?.requested_at ? 2000 : 30_000),
  staleTime: 0,
  retry: false,
});

export function useStartRehearsal() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () => ask(api.POST('/api/v1/system/rehearsals', { params: { query: {} } })),
    onSettled: () => client.invalidateQueries({ queryKey: rehearsalsQuery.queryKey }),
  });
}

export function useScheduleRehearsals() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (body: SetRehearsalSchedule) => ask(api.PUT('/api/v1/system/rehearsal-schedule', { params: { query: {} }, body })),
    onSuccess: () => client.invalidateQueries({ queryKey: rehearsalsQuery.queryKey }),
  });
}

export const useRehearsalReport = (id: string) =>
  useMutation({ mutationFn: () => ask(api.GET('/api/v1/system/rehearsals/{id}/report', { params: { path: { id }, query: {} } })) });
