import { notifications } from '@mantine/notifications';
import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, ask, askResult } from '~/api/client';
import { keys } from '~/api/keys';
import type { AddHost, Host, Operation, Plan } from '~/api/schema';
import { began, operationQuery } from '~/features/operations';
import { asSentence } from '~/shared/lib/localTimes';
import { active } from '~/shared/ui/OperationBar';

// Not in queries.ts, which is part of the first script.

export const sshKeyQuery = (project: string) =>
  queryOptions({
    queryKey: keys.one(project, 'ssh-key', 'own'),
    queryFn: () => ask(api.GET('/api/v1/ssh-key', { params: { query: { project } } })),
    staleTime: Infinity,
  });

/** A mutation: it signs in to the machine, and its body may hold a secret. */
export function usePlanHost(project: string) {
  return useMutation({
    mutationFn: async (body: AddHost) => (await ask(api.POST('/api/v1/hosts', { params: { query: { project, dry_run: 'true' } }, body }))) as Plan,
    gcTime: 0,
  });
}

export function useAddHost(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async ({ key, body }: { key: string; body: AddHost }) => (await ask(api.POST('/api/v1/hosts', { params: { query: { project }, header: { 'Idempotency-Key': key } }, body }))) as Operation,
    onSuccess: (operation) => began(client, project, operation),
    gcTime: 0,
  });
}

export const upgradePlanQuery = (project: string) =>
  queryOptions({
    queryKey: keys.plan(project, 'hosts', 'all', 'upgrade'),
    queryFn: async () => (await ask(api.POST('/api/v1/host-upgrades', { params: { query: { project, dry_run: 'true' } }, body: {} }))) as Plan,
    gcTime: 0,
    retry: false,
    refetchOnWindowFocus: false,
  });

export function useUpgradeHosts(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async (key: string) => (await ask(api.POST('/api/v1/host-upgrades', { params: { query: { project }, header: { 'Idempotency-Key': key } }, body: {} }))) as Operation,
    onSuccess: (operation) => began(client, project, operation),
  });
}

/** Removes a host and destroys its machine once an operation has succeeded. It outlasts its dialog, but not the browser tab. */
export function useDestroyAfter(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async ({ host, after }: { host: Host; after: Operation }) => {
      let now = after;
      while (active(now)) {
        await new Promise((resolve) => setTimeout(resolve, 1000));
        now = await client.fetchQuery({ ...operationQuery(project, after.id), staleTime: 0, retry: 5 });
      }
      if (now.status !== 'succeeded') throw new Error('The node was not removed.');
      const { operation } = await askResult(api.DELETE('/api/v1/hosts/{id}', { params: { path: { id: host.id }, query: { project } }, body: { confirm: host.name, destroy: true } }));
      if (operation) began(client, project, operation);
      return operation;
    },
    onError: (error, { host }) => void notifications.show({ title: notDestroyed(host), message: asSentence(error.message), color: 'danger', autoClose: false, role: 'alert' }),
  });
}

export const notDestroyed = (host: Host): string => `The machine of host ${host.name} was not destroyed, and still costs money.`;
