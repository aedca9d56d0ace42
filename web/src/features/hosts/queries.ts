import { queryOptions, useMutation, useQuery, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readResult, readWithWarning } from '~/api/client';
import { keys } from '~/api/keys';
import { wholeList } from '~/api/pages';
import type { ChangeHost, Host, Plan, RemoveHost } from '~/api/schema';
import { trackOperation } from '~/features/operations';

const NOUN = 'hosts';

/** Hosts are not in the event stream, so they are polled. */
export const hostsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/hosts', { params: { query: { project, ...paging } } })),
      ),
    refetchInterval: 3000,
    staleTime: 3000,
  });

/** Returns the hosts for pages that only name or offer them, and polls less often. The list is empty until it is loaded. */
export const useHosts = (project: string): readonly Host[] =>
  useQuery({ ...hostsQuery(project), refetchInterval: 15_000 }).data?.items ?? [];

function useReload(project: string) {
  const client = useQueryClient();
  return () => client.invalidateQueries({ queryKey: keys.all(project, NOUN) });
}

/** Creates the token with which a machine joins. The answer is a secret, so it is not cached. */
export function useCreateHostToken(project: string) {
  return useMutation({
    mutationFn: ({ key, region }: { key: string; region: string }) =>
      readResult(
        api.POST('/api/v1/hosts/tokens', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body: region ? { region } : {},
        }),
      ),
    gcTime: 0,
  });
}

export function useChangeHost(project: string, id: string) {
  const client = useQueryClient();
  const reload = useReload(project);
  return useMutation({
    mutationFn: (body: ChangeHost) =>
      readBody(
        api.PATCH('/api/v1/hosts/{id}', { params: { path: { id }, query: { project } }, body }),
      ),
    // Nodes carry the name of their host.
    onSuccess: () =>
      Promise.all([
        reload(),
        client.invalidateQueries({ queryKey: keys.all(project, 'clusters') }),
      ]),
    // The body may hold a password.
    gcTime: 0,
  });
}

export function useDrainHost(project: string, id: string) {
  return useMutation({
    mutationFn: (key: string) =>
      readBody(
        api.POST('/api/v1/hosts/{id}/drain', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
        }),
      ),
    onSuccess: useReload(project),
  });
}

export function useReplaceGateway(project: string, id: string) {
  return useMutation({
    mutationFn: () =>
      readBody(
        api.POST('/api/v1/hosts/{id}/replace-gateway', {
          params: { path: { id }, query: { project } },
        }),
      ),
    onSuccess: useReload(project),
  });
}

export const removePlanQuery = (project: string, id: string, how: RemoveHost) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, id, 'remove', { ...how }),
    // A dry run returns a plan, but the API schema has only the type of the real answer.
    queryFn: async () =>
      (await readBody(
        api.DELETE('/api/v1/hosts/{id}', {
          params: { path: { id }, query: { project, dry_run: 'true' } },
          body: how,
        }),
      )) as unknown as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useRemoveHost(project: string, { id, name }: Host) {
  const client = useQueryClient();
  const reload = useReload(project);
  return useMutation({
    mutationFn: (how: RemoveHost) =>
      readResult(
        api.DELETE('/api/v1/hosts/{id}', {
          params: { path: { id }, query: { project } },
          body: { ...how, confirm: name },
        }),
      ),
    onSuccess: ({ operation }) => {
      if (operation) trackOperation(client, project, operation);
      return reload();
    },
  });
}

/** The state of the etcd cluster that failover between hosts needs. */
export const coordinationQuery = (project: string) =>
  queryOptions({
    queryKey: keys.detail(project, 'coordination', 'etcd'),
    queryFn: () => readBody(api.GET('/api/v1/coordination', { params: { query: { project } } })),
    refetchInterval: 3000,
  });

/** Whether the control plane survives the loss of a host. */
export const highAvailabilityQuery = (project: string) =>
  queryOptions({
    queryKey: keys.detail(project, 'system', 'high-availability'),
    queryFn: () =>
      readBody(api.GET('/api/v1/system/high-availability', { params: { query: { project } } })),
    refetchInterval: 3000,
  });

export function useSetHighAvailability(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (enabled: boolean) =>
      readWithWarning(
        api.PATCH('/api/v1/system/high-availability', {
          params: { query: { project } },
          body: { enabled },
        }),
      ),
    onSuccess: () =>
      client.invalidateQueries({ queryKey: highAvailabilityQuery(project).queryKey }),
  });
}

export const acmeQuery = (project: string) =>
  queryOptions({
    queryKey: keys.detail(project, 'system', 'acme'),
    queryFn: () => readBody(api.GET('/api/v1/system/acme', { params: { query: { project } } })),
    refetchInterval: 15_000,
  });

export function useRebuildCoordination(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (key: string) =>
      readBody(
        api.POST('/api/v1/coordination/rebuild', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
        }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: coordinationQuery(project).queryKey }),
  });
}

export function useSetLease(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (seconds: number) =>
      readBody(
        api.PATCH('/api/v1/coordination', {
          params: { query: { project } },
          body: { lease_seconds: seconds },
        }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: coordinationQuery(project).queryKey }),
  });
}

/** The plan for replacing the host `id` by the host `heir`. */
export const replacePlanQuery = (project: string, id: string, heir: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, id, 'replace', { heir }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/hosts/{id}/replace', {
          params: { path: { id }, query: { project, dry_run: 'true' } },
          body: { with: heir },
        }),
      )) as unknown as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useReplaceHost(project: string, { id, name }: Host) {
  return useMutation({
    mutationFn: ({ key, heir }: { key: string; heir: string }) =>
      readBody(
        api.POST('/api/v1/hosts/{id}/replace', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
          body: { with: heir, confirm: name },
        }),
      ),
    onSuccess: useReload(project),
  });
}
