import { infiniteQueryOptions, queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, ask } from '~/api/client';
import { connection } from '~/api/connection';
import { keys } from '~/api/keys';
import { wholeList } from '~/api/pages';
import type { Operation, Remedy } from '~/api/schema';
import { active } from '~/shared/ui/OperationBar';

const NOUN = 'operations';

/** What runs is looked at more often where the server sends no events. */
function pace(items: readonly Operation[] | undefined): number | false {
  if (connection().link === 'live') return false;
  return items?.some(active) ? 1000 : 4000;
}

/** The newest of a project: what runs, and what ended lately. */
export const recentOperationsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { recent: true }),
    queryFn: () => ask(api.GET('/api/v1/operations', { params: { query: { project, limit: '50' } } })),
    refetchInterval: (query) => pace(query.state.data?.items),
    meta: { belongs: () => true, most: 100 },
  });

/** All of a project, the newest first, by pages. */
export const allOperationsQuery = (project: string) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, NOUN, { all: true }),
    queryFn: ({ pageParam }) => ask(api.GET('/api/v1/operations', { params: { query: { project, limit: '100', ...(pageParam ? { cursor: pageParam } : {}) } } })),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    refetchInterval: (query) => pace(query.state.data?.pages.flatMap((p) => p.items)),
    meta: { belongs: () => true },
  });

/** What has not ended, however long ago it began. */
export const activeOperationsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { active: true }),
    queryFn: () => wholeList((paging) => ask(api.GET('/api/v1/operations', { params: { query: { project, active: 'true', ...paging } } }))),
    refetchInterval: (query) => pace(query.state.data?.items),
    meta: { belongs: active },
  });

/** A deleted cluster is found by its id alone; its operations go by its name all the same. */
export const clusterOperationsQuery = (project: string, cluster: string, id = cluster) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { cluster, id }),
    queryFn: () => ask(api.GET('/api/v1/operations', { params: { query: { project, cluster: id, limit: '10' } } })),
    refetchInterval: (query) => pace(query.state.data?.items),
    meta: { belongs: (o: Operation) => o.cluster === cluster, most: 20 },
  });

export const operationQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.one(project, NOUN, id),
    queryFn: () => ask(api.GET('/api/v1/operations/{id}', { params: { path: { id }, query: { project } } })),
    refetchInterval: (query) => pace(query.state.data ? [query.state.data] : undefined),
  });

export type Choice = 'cancel' | 'force-cancel' | 'retry' | 'skip' | 'abandon';

export function useChoose(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ id, choice }: { id: string; choice: Choice }) =>
      ask(api.POST(`/api/v1/operations/{id}/${choice}`, { params: { path: { id }, query: { project } } })),
    onSuccess: (operation) => began(client, project, operation),
  });
}

/** Remedies are not in the event stream, so they have queries of their own. */
const REMEDIES = 'remedies';
const REMEDIES_POLL_MS = 5000;

export const clusterRemediesQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, REMEDIES, cluster, 'cluster'),
    queryFn: async () => (await ask(api.GET('/api/v1/clusters/{id}/repair', { params: { path: { id: cluster }, query: { project } } }))).remedies,
    refetchInterval: REMEDIES_POLL_MS,
    gcTime: 0,
  });

/** Of the cluster of an operation that is stuck or has just failed. */
export const operationRemediesQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, REMEDIES, id, 'operation'),
    queryFn: async () => (await ask(api.GET('/api/v1/operations/{id}', { params: { path: { id }, query: { project } } }))).remedies ?? [],
    refetchInterval: ({ state }) => (state.data?.length ? REMEDIES_POLL_MS : false),
    gcTime: 0,
  });

export function usePerformRemedy(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ remedy: { action, target, loss, loses_after }, key }: { remedy: Remedy; key: string }) =>
      ask(api.POST('/api/v1/clusters/{id}/repair', { params: { path: { id: cluster }, query: { project }, header: { 'Idempotency-Key': key } }, body: { action, target, loss, loses_after } })),
    onSuccess: (operation) => began(client, project, operation as Operation),
    onSettled: () => void client.invalidateQueries({ queryKey: keys.all(project, REMEDIES) }),
  });
}

/** Work that was begun in this browser: its end is told, wherever its reader is by then. */
const mine = new Set<string>();

export const isMine = (id: string) => mine.has(id);

/** Clusters whose bar is on the screen, with how often. */
const barred = new Map<string, number>();

/** While a cluster's bar is there it tells how things ended, and nothing else has to. */
export function withBar(cluster: string): () => void {
  barred.set(cluster, (barred.get(cluster) ?? 0) + 1);
  return () => void barred.set(cluster, (barred.get(cluster) ?? 1) - 1);
}

export const hasBar = (o: Operation): boolean => Boolean(o.cluster && barred.get(o.cluster));

type Client = ReturnType<typeof useQueryClient>;

/** A 202: the operation goes into the cache; the objects change by events alone. */
export function began(client: Client, project: string, operation: Operation) {
  mine.add(operation.id);
  client.setQueryData(keys.one(project, NOUN, operation.id), operation);
  for (const [key, data] of client.getQueriesData<{ items: Operation[]; next?: string | null }>({ queryKey: keys.lists(project, NOUN) })) {
    const filters = key[3] as { cluster?: string } | undefined;
    if (!data?.items || (filters?.cluster && filters.cluster !== operation.cluster)) continue;
    client.setQueryData(key, { ...data, items: [operation, ...data.items.filter((o) => o.id !== operation.id)] });
  }
}
