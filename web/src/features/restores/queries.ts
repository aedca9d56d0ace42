import {
  infiniteQueryOptions,
  queryOptions,
  useMutation,
  useQueryClient,
} from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { pollUnlessLive } from '~/api/polling';
import { wholeList } from '~/api/pages';
import type { Operation, Plan, Restore, RestorePlan, RestoreRequest } from '~/api/schema';
import { trackOperation } from '~/features/operations';

const NOUN = 'restores';

export const restoresQuery = (project: string, cluster: string) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, NOUN, { cluster }),
    queryFn: ({ pageParam }) =>
      readBody(
        api.GET('/api/v1/restores', {
          params: {
            query: { project, cluster, limit: '100', ...(pageParam ? { cursor: pageParam } : {}) },
          },
        }),
      ),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    refetchInterval: pollUnlessLive(),
    // `belongs` tells api/merge.ts whether an object that arrives in an event is added to this cached list.
    meta: { belongs: (r: Restore) => r.target_cluster === cluster },
  });

/** Restores of single tables or keys are operations only: they cannot be undone. */
export const tableRestoresQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.list(project, 'operations', { cluster, kind: 'extract' }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/operations', {
            params: { query: { project, cluster, kind: 'extract', ...paging } },
          }),
        ),
      ),
    select: (page) => page.items.filter((o) => o.kind === 'extract'),
    refetchInterval: pollUnlessLive(),
    meta: { belongs: (o: Operation) => o.cluster === cluster && o.kind === 'extract' },
  });

export const restoreQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.detail(project, NOUN, id),
    queryFn: () =>
      readBody(api.GET('/api/v1/restores/{id}', { params: { path: { id }, query: { project } } })),
  });

/** The cluster's point-in-time recovery state with its ETag. The window grows all the time, so it is polled each `every` ms. */
export const momentsQuery = (project: string, cluster: string, every: number | false = 5000) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'point-in-time'),
    queryFn: async () => {
      const { data, tag } = await readWithEtag(
        api.GET('/api/v1/clusters/{id}/point-in-time', {
          params: { path: { id: cluster }, query: { project } },
        }),
      );
      return { ...data, tag };
    },
    refetchInterval: every,
    staleTime: 0,
  });

/** The plan of a restore. Its hash is sent with the restore, so that the server runs only the plan that the user has read. */
export const restorePlanQuery = (project: string, body: RestoreRequest | undefined) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, 'new', 'plan', { ...body }),
    queryFn: (): Promise<RestorePlan> =>
      readBody(
        api.POST('/api/v1/restores/plan', {
          params: { query: { project } },
          body: body as RestoreRequest,
        }),
      ),
    enabled: body !== undefined,
    retry: false,
    gcTime: 0,
    staleTime: 0,
  });

export function useRestore(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, hash, body }: { key: string; hash: string; body: RestoreRequest }) =>
      readBody(
        api.POST('/api/v1/restores', {
          params: { query: { project }, header: { 'Idempotency-Key': key, 'If-Match': hash } },
          body,
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      void client.invalidateQueries({ queryKey: keys.all(project, NOUN) });
      return client.invalidateQueries({ queryKey: keys.lists(project, 'clusters') });
    },
  });
}

export const undoPlanQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, id, 'undo'),
    queryFn: async () => {
      const { tag } = await readWithEtag(
        api.GET('/api/v1/restores/{id}', { params: { path: { id }, query: { project } } }),
      );
      return {
        plan: (await readBody(
          api.POST('/api/v1/restores/{id}/undo', {
            params: { path: { id }, query: { project, dry_run: 'true' } },
            body: {},
          }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useUndo(project: string, restore: Restore) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) =>
      readBody(
        api.POST('/api/v1/restores/{id}/undo', {
          params: {
            path: { id: restore.id },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
          body: { confirm: restore.target_cluster },
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.all(project, NOUN) });
    },
  });
}
