import { useSyncExternalStore } from 'react';
import {
  infiniteQueryOptions,
  queryOptions,
  useMutation,
  useQueryClient,
} from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';
import { mergeResponse } from '~/api/merge';
import { wholeList } from '~/api/pages';
import { pollUnlessLive } from '~/api/polling';
import type { Operation, Remedy } from '~/api/schema';
import { active } from '~/shared/ui/OperationBar';

const NOUN = 'operations';

/** Returns the polling interval in ms. Somebody waits for an active operation, so it is polled even beside the event stream. */
function pollInterval(operations: readonly Operation[] = []): number | false {
  return operations.some(active) ? pollUnlessLive(1000, 5000)() : pollUnlessLive(4000)();
}

/** The newest operations of a project. `meta` says which operations from the event stream join a list, and how many it keeps. */
export const recentOperationsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { recent: true }),
    queryFn: () =>
      readBody(api.GET('/api/v1/operations', { params: { query: { project, limit: '50' } } })),
    refetchInterval: (query) => pollInterval(query.state.data?.items),
    meta: { belongs: () => true, most: 100 },
  });

/** All operations of a project, newest first, in pages. */
export const allOperationsQuery = (project: string) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, NOUN, { all: true }),
    queryFn: ({ pageParam }) =>
      readBody(
        api.GET('/api/v1/operations', {
          params: { query: { project, limit: '100', ...(pageParam ? { cursor: pageParam } : {}) } },
        }),
      ),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    refetchInterval: pollUnlessLive(4000),
    meta: { belongs: () => true },
  });

/** All operations that have not ended, however old they are. */
export const activeOperationsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { active: true }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/operations', {
            params: { query: { project, active: 'true', ...paging } },
          }),
        ),
      ),
    refetchInterval: (query) => pollInterval(query.state.data?.items),
    meta: { belongs: active },
  });

/** The newest operations of a cluster. A deleted cluster needs its `id` for the request, while events still carry its name. */
export const clusterOperationsQuery = (project: string, cluster: string, id = cluster) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { cluster, id }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/operations', { params: { query: { project, cluster: id, limit: '10' } } }),
      ),
    refetchInterval: (query) => pollInterval(query.state.data?.items),
    meta: { belongs: (o: Operation) => o.cluster === cluster, most: 20 },
  });

export const operationQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.detail(project, NOUN, id),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/operations/{id}', { params: { path: { id }, query: { project } } }),
      ),
    refetchInterval: (query) => pollInterval(query.state.data ? [query.state.data] : undefined),
  });

export type Choice = 'cancel' | 'force-cancel' | 'retry' | 'skip' | 'abandon';

/** Sends a user's decision about an operation, such as cancelling it or retrying its step. */
export function useChoose(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ id, choice }: { id: string; choice: Choice }) =>
      readBody(
        api.POST(`/api/v1/operations/{id}/${choice}`, {
          params: { path: { id }, query: { project } },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}

/** Remedies are not in the event stream, so they have queries of their own. */
const REMEDIES = 'remedies';
const REMEDIES_POLL_MS = 5000;

export const clusterRemediesQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, REMEDIES, cluster, 'cluster'),
    queryFn: async () =>
      (
        await readBody(
          api.GET('/api/v1/clusters/{id}/repair', {
            params: { path: { id: cluster }, query: { project } },
          }),
        )
      ).remedies,
    refetchInterval: REMEDIES_POLL_MS,
    gcTime: 0,
  });

/** The remedies for the cluster of an operation that is stuck or has just failed. */
export const operationRemediesQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, REMEDIES, id, 'operation'),
    queryFn: async () =>
      (
        await readBody(
          api.GET('/api/v1/operations/{id}', { params: { path: { id }, query: { project } } }),
        )
      ).remedies ?? [],
    refetchInterval: ({ state }) => (state.data?.length ? REMEDIES_POLL_MS : false),
    gcTime: 0,
  });

export function usePerformRemedy(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({
      remedy: { action, target, loss, loses_after },
      key,
    }: {
      remedy: Remedy;
      key: string;
    }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/repair', {
          params: { path: { id: cluster }, query: { project }, header: { 'Idempotency-Key': key } },
          body: { action, target, loss, loses_after },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
    onSettled: () => void client.invalidateQueries({ queryKey: keys.all(project, REMEDIES) }),
  });
}

/** The IDs of the operations that were started in this browser tab. The user is told when they end, on whichever page. */
let mine: ReadonlySet<string> = new Set();
const mineListeners = new Set<() => void>();

function subscribeMine(listener: () => void) {
  mineListeners.add(listener);
  return () => mineListeners.delete(listener);
}

/** Returns those IDs, and renders again when one is added, because an operation's events may arrive before the response that adds it. */
export const useMyOperations = () => useSyncExternalStore(subscribeMine, () => mine);

/** How many operation bars are mounted, by cluster name. */
const mountedBars = new Map<string, number>();

/**
 * Records that a cluster's bar is on the screen, until the returned function is called. The bar shows results, so no notification is needed
 * for them.
 */
export function withBar(cluster: string): () => void {
  mountedBars.set(cluster, (mountedBars.get(cluster) ?? 0) + 1);
  return () => void mountedBars.set(cluster, (mountedBars.get(cluster) ?? 1) - 1);
}

export const hasBar = (o: Operation): boolean => Boolean(o.cluster && mountedBars.get(o.cluster));

type Client = ReturnType<typeof useQueryClient>;

/** Marks an operation that a request has just started as the user's own, and merges it into the cache. */
export function trackOperation(client: Client, project: string, operation: Operation) {
  mine = new Set(mine).add(operation.id);
  for (const listener of mineListeners) listener();
  mergeResponse(client, project, 'operation', operation);
}
