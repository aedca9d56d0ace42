import { useMutation, useQueryClient } from '@tanstack/react-query';
import { api, ask, askResult } from '~/api/client';
import { keys } from '~/api/keys';
import type { MigrationRequest, Operation } from '~/api/schema';
import { began } from '~/features/operations';

/** What is sent has a password: nothing of it is kept. */
export function useCheckMigration(project: string) {
  return useMutation({
    mutationFn: (body: MigrationRequest) => ask(api.POST('/api/v1/migrations/check', { params: { query: { project } }, body })),
    gcTime: 0,
  });
}

export function useCutOver(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (key: string) => askResult(api.POST('/api/v1/clusters/{id}/cutover', { params: { path: { id: cluster }, query: { project }, header: { 'Idempotency-Key': key } } })),
    onSuccess: (operation) => began(client, project, operation),
  });
}

export function useStartMigration(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, hash, body }: { key: string; hash: string; body: MigrationRequest }) =>
      ask(api.POST('/api/v1/migrations', { params: { query: { project }, header: { 'Idempotency-Key': key, 'If-Match': hash } }, body })),
    onSuccess: (operation) => {
      began(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, 'clusters') });
    },
    gcTime: 0,
  });
}
