import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';
import type { AddHost, Operation, Plan } from '~/api/schema';
import { trackOperation } from '~/features/operations';

// The requests that add and upgrade hosts. They are not in queries.ts, so that they stay out of the bundle that the browser loads first.

export const sshKeyQuery = (project: string) =>
  queryOptions({
    queryKey: keys.detail(project, 'ssh-key', 'own'),
    queryFn: () => readBody(api.GET('/api/v1/ssh-key', { params: { query: { project } } })),
    staleTime: Infinity,
  });

/** A mutation: it signs in to the machine, and its body may hold a secret. */
export function usePlanHost(project: string) {
  return useMutation({
    mutationFn: async (body: AddHost) =>
      (await readBody(
        api.POST('/api/v1/hosts', { params: { query: { project, dry_run: 'true' } }, body }),
      )) as Plan,
    gcTime: 0,
  });
}

export function useAddHost(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async ({ key, body }: { key: string; body: AddHost }) =>
      (await readBody(
        api.POST('/api/v1/hosts', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      )) as Operation,
    onSuccess: (operation) => trackOperation(client, project, operation),
    gcTime: 0,
  });
}

export const upgradePlanQuery = (project: string) =>
  queryOptions({
    queryKey: keys.plan(project, 'hosts', 'all', 'upgrade'),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/host-upgrades', {
          params: { query: { project, dry_run: 'true' } },
          body: {},
        }),
      )) as Plan,
    gcTime: 0,
    retry: false,
    refetchOnWindowFocus: false,
  });

export function useUpgradeHosts(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async (key: string) =>
      (await readBody(
        api.POST('/api/v1/host-upgrades', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body: {},
        }),
      )) as Operation,
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}
