import { queryOptions, useMutation, useQueryClient, type QueryClient } from '@tanstack/react-query';
import { api, readBody, readResult, readWithEtag, newIdempotencyKey } from '~/api/client';
import { keys } from '~/api/keys';
import { pollUnlessLive } from '~/api/polling';
import { wholeList } from '~/api/pages';
import type { AddStorage, Backup, Operation, PatchStorage, Plan, StorageCheck } from '~/api/schema';
import { addToStorages } from '~/features/clusters';
import { trackOperation } from '~/features/operations';
import type { User } from './use';

const NOUN = 'storages';

const invalidate = (client: QueryClient, project: string, nouns: readonly string[]) =>
  Promise.all(nouns.map((noun) => client.invalidateQueries({ queryKey: keys.all(project, noun) })));

/** A change of a storage can change the off-site restore point of every cluster, without an event. */
const storagesChanged = (client: QueryClient, project: string) =>
  Promise.all([
    client.invalidateQueries({ queryKey: keys.lists(project, NOUN) }),
    invalidate(client, project, ['clusters']),
  ]);

export const storagesQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/storages', { params: { query: { project, ...paging } } })),
      ),
    refetchInterval: pollUnlessLive(15_000),
    meta: { belongs: () => true },
  });

/** Loads a single storage, because lists and events lack its traffic and its reads. */
export const trafficQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, name, 'traffic'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/storages/{id}', { params: { path: { id: name }, query: { project } } }),
      ),
    refetchInterval: 60_000,
  });

const MOST_PAGES = 8;

/**
 * The newest backups of a project, for counting them by storage. It stops at 4000 to keep the page fast; `whole` says whether it got all.
 */
export const storedQuery = (project: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, 'all', 'stored'),
    queryFn: async () => {
      const backups: Backup[] = [];
      let cursor: string | null | undefined;
      for (let page = 0; page < MOST_PAGES; page += 1) {
        const part = await readBody(
          api.GET('/api/v1/backups', {
            params: { query: { project, limit: '500', ...(cursor ? { cursor } : {}) } },
          }),
        );
        backups.push(...part.items);
        cursor = part.next;
        if (!cursor) break;
      }
      return { backups, whole: !cursor };
    },
    staleTime: 30_000,
    gcTime: 60_000,
  });

export function useAddStorage(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: AddStorage }) =>
      readResult(
        api.POST('/api/v1/storages', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: () => storagesChanged(client, project),
    gcTime: 0,
  });
}

/** The schedules of all clusters and groups of a project. */
export const projectSchedulesQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'schedules', { all: true }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/schedules', { params: { query: { project, ...paging } } })),
      ),
    meta: { belongs: () => true },
  });

/**
 * Adds the storage to the schedules of `users`, which are clusters and groups, and starts a copy of each of `backups` there. The copies are
 * not passed to `trackOperation`, so they do not count as the user's own operations. `isPartial` is not sent: the caller reads it back for
 * its result text.
 */
export function useUseStorage(project: string, storage: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async ({
      users,
      backups,
    }: {
      users: readonly User[];
      backups: readonly Backup[];
      isPartial: boolean;
    }) => {
      const query = { project };
      for (const u of users) {
        for (const s of u.schedules)
          await readBody(
            api.POST(`/api/v1/${u.kind}/{id}/schedules`, {
              params: { path: { id: u.name }, query },
              body: { name: s.name, storages: [...s.storages, storage] },
            }),
          );
      }
      for (const b of backups)
        await readBody(
          api.POST('/api/v1/backups/{id}/copies', {
            params: { path: { id: b.id }, query },
            body: { storage },
          }),
        );
      return { names: users.map((u) => u.name), copies: backups.length };
    },
    onSettled: () => invalidate(client, project, ['schedules', 'backups', 'operations']),
  });
}

export interface ClusterOutcome {
  cluster: string;
  /** Why the cluster does not use the storage. */
  error?: Error;
}

/** Adds the storage to each cluster, and starts its first backup there. The refusal of one cluster stops no other. */
export function useUseForClusters(project: string, storage: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async (clusters: readonly string[]) => {
      const outcomes: ClusterOutcome[] = [];
      for (const cluster of clusters) {
        const error = await addToStorages(project, cluster, storage, newIdempotencyKey()).then(
          () => undefined,
          (refusal: Error) => refusal,
        );
        outcomes.push({ cluster, error });
      }
      return outcomes;
    },
    onSettled: () =>
      invalidate(client, project, ['clusters', 'schedules', 'backups', 'operations']),
  });
}

/** The cache key of the last manual check. Only its answer has the free space, which the list of storages lacks. */
export const checkKey = (project: string, name: string) => keys.part(project, NOUN, name, 'check');

/** Reads the check that `useCheckStorage` has cached, or `null`. It never sends a request. */
export const lastCheckQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: checkKey(project, name),
    queryFn: (): Promise<StorageCheck | null> => Promise.resolve(null),
    staleTime: Number.POSITIVE_INFINITY,
    gcTime: 600_000,
  });

export function useCheckStorage(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () =>
      readBody(
        api.POST('/api/v1/storages/{id}/check', {
          params: { path: { id: name }, query: { project } },
        }),
      ),
    onSuccess: (check) => {
      client.setQueryData(checkKey(project, name), check);
      return client.invalidateQueries({ queryKey: keys.lists(project, NOUN) });
    },
  });
}

export function useRemoveStorage(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async () => {
      const params = { path: { id: name }, query: { project } };
      const { tag } = await readWithEtag(api.GET('/api/v1/storages/{id}', { params }));
      await readBody(
        api.DELETE('/api/v1/storages/{id}', { params: { ...params, header: { 'If-Match': tag } } }),
      );
    },
    onSuccess: () => storagesChanged(client, project),
  });
}

export const retirePlanQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'retire'),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/storages/{id}/retire', {
          params: { path: { id: name }, query: { project, dry_run: 'true' } },
          body: {},
        }),
      )) as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useRetireStorage(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () =>
      readBody(
        api.POST('/api/v1/storages/{id}/retire', {
          params: { path: { id: name }, query: { project } },
          body: { confirm: name },
        }),
      ),
    onSuccess: () =>
      Promise.all([
        storagesChanged(client, project),
        invalidate(client, project, ['schedules', 'backups']),
        client.invalidateQueries({ queryKey: storedQuery(project).queryKey }),
      ]),
  });
}

/** Changes a storage, such as its limits or credentials. The request may hold a secret, so it is not cached. */
export function useSetStorage(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async (body: PatchStorage) => {
      const params = { path: { id: name }, query: { project } };
      const { tag } = await readWithEtag(api.GET('/api/v1/storages/{id}', { params }));
      return readBody(
        api.PATCH('/api/v1/storages/{id}', { params, headers: { 'If-Match': tag }, body }),
      );
    },
    onSuccess: () =>
      Promise.all([
        storagesChanged(client, project),
        client.invalidateQueries({ queryKey: trafficQuery(project, name).queryKey }),
      ]),
    gcTime: 0,
  });
}

/** The plan for changing a storage's encryption key, with the storage's ETag. */
export const rekeyPlanQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'rekey'),
    queryFn: async () => {
      const { tag } = await readWithEtag(
        api.GET('/api/v1/storages/{id}', { params: { path: { id: name }, query: { project } } }),
      );
      return {
        plan: (await readBody(
          api.POST('/api/v1/storages/{id}/rekey', {
            params: { path: { id: name }, query: { project, dry_run: 'true' } },
          }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useRekeyStorage(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) =>
      readBody(
        api.POST('/api/v1/storages/{id}/rekey', {
          params: {
            path: { id: name },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, NOUN) });
    },
  });
}

export const repairPlanQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'repair'),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/storages/{id}/repair', {
          params: { path: { id: name }, query: { project, dry_run: 'true' } },
        }),
      )) as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useRepairStorage(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (key: string) =>
      readBody(
        api.POST('/api/v1/storages/{id}/repair', {
          params: { path: { id: name }, query: { project }, header: { 'Idempotency-Key': key } },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}
