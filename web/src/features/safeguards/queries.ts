import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { polled } from '~/api/polling';
import type { Assertion, Operation, Plan, SetBackupPolicy, SetPointInTime } from '~/api/schema';
import { trackOperation } from '~/features/operations';

const NOUN = 'clusters';
const paramsOf = (project: string, id: string) => ({ path: { id }, query: { project } });
const dryRunParamsOf = (project: string, id: string) => ({
  path: { id },
  query: { project, dry_run: 'true' },
});
/** Options for plans, which are valid only at the moment: they are neither cached nor retried. */
const UNCACHED = { retry: false, gcTime: 0, staleTime: 0 } as const;

// ---- points in time ----

/** The plan for a change of point-in-time recovery. It is loaded only while the form is `ready`. */
export const keepingPlanQuery = (
  project: string,
  cluster: string,
  body: SetPointInTime,
  ready: boolean,
) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, cluster, 'point-in-time-plan', { ...body }),
    queryFn: async () =>
      (await readBody(
        api.PUT('/api/v1/clusters/{id}/point-in-time', {
          params: dryRunParamsOf(project, cluster),
          body,
        }),
      )) as Plan,
    enabled: ready,
    ...UNCACHED,
  });

/** Enables, changes or disables point-in-time recovery. */
export function useSetKeeping(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ body, tag }: { body: SetPointInTime; tag?: string }) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/point-in-time', {
          params: { ...paramsOf(project, cluster), header: { 'If-Match': tag } },
          body,
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({
        queryKey: keys.part(project, NOUN, cluster, 'point-in-time'),
      });
    },
  });
}

// ---- the cluster's storages ----

/** Sets the cluster's storages. The server may change its schedules and its WAL archive too, so these are loaded again. */
export function useSetStorages(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (storages: string[]) =>
      readBody(
        api.PATCH('/api/v1/clusters/{id}', {
          params: paramsOf(project, cluster),
          body: { storages },
        }),
      ),
    onSuccess: () =>
      Promise.all(
        [NOUN, 'schedules'].map((noun) =>
          client.invalidateQueries({ queryKey: keys.all(project, noun) }),
        ),
      ),
  });
}

// ---- the rules for backups ----

export const policyQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, cluster, 'backup-policy'),
    queryFn: async () => {
      const { data, tag } = await readWithEtag(
        api.GET('/api/v1/clusters/{id}/backup-policy', { params: paramsOf(project, cluster) }),
      );
      return { ...data, tag };
    },
    ...polled(10_000),
  });

/** The plan for a change of the backup rules. The cast is needed because the API schema has only the type of the real answer. */
export const policyPlanQuery = (
  project: string,
  cluster: string,
  body: SetBackupPolicy,
  ready: boolean,
) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, cluster, 'backup-policy-plan', { ...body }),
    queryFn: async () =>
      (await readBody(
        api.PUT('/api/v1/clusters/{id}/backup-policy', {
          params: dryRunParamsOf(project, cluster),
          body,
        }),
      )) as unknown as Plan,
    enabled: ready,
    ...UNCACHED,
  });

export function useSetPolicy(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ body, tag }: { body: SetBackupPolicy; tag?: string }) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/backup-policy', {
          params: { ...paramsOf(project, cluster), header: { 'If-Match': tag } },
          body,
        }),
      ),
    onSuccess: () => {
      void client.invalidateQueries({ queryKey: keys.all(project, 'backups') });
      return client.invalidateQueries({
        queryKey: keys.part(project, NOUN, cluster, 'backup-policy'),
      });
    },
  });
}

// ---- the checks (assertions) of restore tests ----

export const assertionsQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, cluster, 'assertions'),
    queryFn: async () => {
      const { data, tag } = await readWithEtag(
        api.GET('/api/v1/clusters/{id}/assertions', { params: paramsOf(project, cluster) }),
      );
      return { ...data, tag };
    },
    retry: false,
    ...polled(10_000),
  });

/** Runs checks on the live data, without saving them. */
export function useTryAssertions(project: string, cluster: string) {
  return useMutation({
    mutationFn: (assertions: Assertion[]) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/assertions/try', {
          params: paramsOf(project, cluster),
          body: { assertions },
        }),
      ),
  });
}

export function useSetAssertions(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ assertions, tag }: { assertions: Assertion[]; tag?: string }) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/assertions', {
          params: { ...paramsOf(project, cluster), header: { 'If-Match': tag } },
          body: { assertions },
        }),
      ),
    onSuccess: () =>
      client.invalidateQueries({ queryKey: keys.part(project, NOUN, cluster, 'assertions') }),
  });
}
