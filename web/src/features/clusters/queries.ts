import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag, readWithWarning } from '~/api/client';
import { keys } from '~/api/keys';
import { mergeResponse } from '~/api/merge';
import { newestPages, wholeList } from '~/api/pages';
import { pollUnlessLive } from '~/api/polling';
import type {
  AttachCluster,
  Backup,
  Cluster,
  CopyCluster,
  CreateBackup,
  CreateCluster,
  DeleteCluster,
  Operation,
  PatchCluster,
  Plan,
  Schedule,
  SetShards,
  UpgradeCluster,
} from '~/api/schema';
import { trackOperation } from '~/features/operations';
import { serverNow } from '~/shared/lib/now';
import { offsiteNames } from '~/shared/lib/storageList';

const NOUN = 'clusters';

export const clustersQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/clusters', { params: { query: { project, ...paging } } })),
      ),
    // A state that lasted only a moment may be in a response, and in no event.
    refetchInterval: pollUnlessLive(3000, 60_000),
    meta: { belongs: (c: Cluster) => c.status !== 'deleted' },
  });

export const clusterQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.detail(project, NOUN, name),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}', { params: { path: { id: name }, query: { project } } }),
      ),
    // `host_failover` depends on hosts and etcd, which are not in the event stream. Nor are the keys and memory of shards.
    refetchInterval: ({ state: { data } }) =>
      data?.host_failover || data?.shards?.length ? 3000 : pollUnlessLive(3000, 10_000)(),
  });

/** The user and the database with which clients connect. A restore or a migration can change them. */
export const loginQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, name, 'login'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/login', {
          params: { path: { id: name }, query: { project } },
        }),
      ),
  });

export const enginesQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'engines'),
    queryFn: () =>
      readBody(api.GET('/api/v1/engines', { params: { query: { project, limit: '100' } } })),
    staleTime: 60_000,
  });

/** Like `enginesQuery`, but it polls while any engine is not installed, because somebody may be installing it. */
export const catalogueQuery = (project: string) =>
  queryOptions({
    ...enginesQuery(project),
    refetchInterval: (query) =>
      query.state.data?.items.every((e) => e.available) ? false : 30_000,
  });

/** The size plans for nodes. The first one is the whole machine. */
export const plansQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'plans'),
    queryFn: async () => {
      const { data, warning } = await readWithWarning(
        api.GET('/api/v1/plans', { params: { query: { project, limit: '100' } } }),
      );
      return { ...data, warning };
    },
    staleTime: 60_000,
  });

export function useCreateCluster(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: CreateCluster }) =>
      readBody(
        api.POST('/api/v1/clusters', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, NOUN) });
    },
  });
}

/** A dry run of copying a cluster. The plan's first sentence names the backup that the copy would be made from. */
export const copyPlanQuery = (project: string, source: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, source, 'copy', { name }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/clusters/{id}/copy', {
          params: { path: { id: source }, query: { project, dry_run: 'true' } },
          body: { name },
        }),
      )) as Plan,
    gcTime: 0,
    retry: false,
  });

export function useCopyCluster(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: CopyCluster }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/copy', {
          params: { path: { id: name }, query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    // The script may hold secrets.
    gcTime: 0,
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, NOUN) });
    },
  });
}

export function useAttachCluster(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: AttachCluster }) =>
      readBody(
        api.POST('/api/v1/attachments', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    // The body may hold a password.
    gcTime: 0,
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, NOUN) });
    },
  });
}

export function usePatchCluster(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    // Mutations with the same scope run one at a time, in order.
    scope: { id: `patch ${project} ${name}` },
    mutationFn: (body: PatchCluster) =>
      readBody(
        api.PATCH('/api/v1/clusters/{id}', {
          params: { path: { id: name }, query: { project } },
          body,
        }),
      ),
    onSuccess: (cluster) => mergeResponse(client, project, 'cluster', cluster),
  });
}

/**
 * The result of a dry run, with the cluster's ETag from just before it. The real request sends `tag` as `If-Match`, so that it fails
 * if the cluster has changed since. In the mutations of this file, `key` is the idempotency key.
 */
export interface Planned {
  plan: Plan;
  tag?: string;
}

/** The operations on a cluster that need no request body. Each is the last part of its URL. */
export type Verb = 'start' | 'stop' | 'restart' | 'rotate' | 'refresh' | 'reindex';

async function tagOf(project: string, name: string): Promise<string | undefined> {
  return (
    await readWithEtag(
      api.GET('/api/v1/clusters/{id}', { params: { path: { id: name }, query: { project } } }),
    )
  ).tag;
}

export const verbPlanQuery = (project: string, name: string, verb: Verb) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'plan', { verb }),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(project, name);
      const params = { path: { id: name }, query: { project, dry_run: 'true' } };
      return {
        plan: (await readBody(api.POST(`/api/v1/clusters/{id}/${verb}`, { params }))) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export const shardsPlanQuery = (project: string, name: string, shards: number) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'shards', { shards }),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(project, name);
      const params = { path: { id: name }, query: { project, dry_run: 'true' } };
      return {
        plan: (await readBody(
          api.PUT('/api/v1/clusters/{id}/shards', { params, body: { shards } }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useSetShards(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ body, tag }: { body: SetShards; tag?: string }) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/shards', {
          params: { path: { id: name }, query: { project }, header: { 'If-Match': tag } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export function useVerb(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ verb, key, tag }: { verb: Verb | 'move-endpoint'; key: string; tag?: string }) =>
      readBody(
        api.POST(`/api/v1/clusters/{id}/${verb}`, {
          params: {
            path: { id: name },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export const deletePlanQuery = (project: string, name: string, options: DeleteCluster) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'delete', { ...options }),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(project, name);
      const answer = api.DELETE('/api/v1/clusters/{id}', {
        params: { path: { id: name }, query: { project, dry_run: 'true' } },
        body: options,
      });
      return { plan: (await readBody(answer)) as Plan, tag };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useDeleteCluster(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ tag, ...body }: DeleteCluster & { tag?: string }) =>
      readBody(
        api.DELETE('/api/v1/clusters/{id}', {
          params: { path: { id: name }, query: { project }, header: { 'If-Match': tag } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export const upgradePlanQuery = (
  project: string,
  name: string,
  to: string | undefined,
  rehearse: boolean,
) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'upgrade', { to, rehearse }),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(project, name);
      const params = { path: { id: name }, query: { project, dry_run: 'true' } };
      return {
        plan: (await readBody(
          api.POST('/api/v1/clusters/{id}/upgrade', {
            params,
            body: { to, rehearse_only: rehearse },
          }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
    enabled: to !== undefined,
  });

export function useUpgrade(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag, ...body }: UpgradeCluster & { key: string; tag?: string }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/upgrade', {
          params: {
            path: { id: name },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
          body: { ...body, confirm: name },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export const undoUpgradePlanQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'undo-upgrade', {}),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(project, name);
      const params = { path: { id: name }, query: { project, dry_run: 'true' } };
      return {
        plan: (await readBody(
          api.POST('/api/v1/clusters/{id}/undo-upgrade', { params, body: {} }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export const finalizeUpgradePlanQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'finalize-upgrade', {}),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(project, name);
      const params = { path: { id: name }, query: { project, dry_run: 'true' } };
      return {
        plan: (await readBody(
          api.POST('/api/v1/clusters/{id}/finalize-upgrade', { params, body: {} }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useFinalizeUpgrade(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/finalize-upgrade', {
          params: {
            path: { id: name },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
          body: { confirm: name },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export function useUndoUpgrade(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/undo-upgrade', {
          params: {
            path: { id: name },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
          body: { confirm: name },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

/**
 * The cluster's credentials. Each request is audited, so they are read again only after an operation of the cluster, which may have
 * changed them. They leave the cache as soon as nothing shows them.
 */
export const credentialsQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.part(project, 'credentials', name, 'cluster'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/credentials', {
          params: { path: { id: name }, query: { project } },
        }),
      ),
    staleTime: Infinity,
    gcTime: 0,
    retry: false,
  });

/** A dry run of a backup that stops all nodes. */
export const stopPlanQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'backup', { stop_nodes: true }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/clusters/{id}/backups', {
          params: { path: { id: name }, query: { project, dry_run: 'true' } },
          body: { stop_nodes: true },
        }),
      )) as Plan,
    gcTime: 0,
    retry: false,
  });

export function useBackUp(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: CreateBackup }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/backups', {
          params: { path: { id: name }, query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export const startEmptyPlanQuery = (project: string, name: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'start-empty'),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(project, name);
      const params = { path: { id: name }, query: { project, dry_run: 'true' } };
      return {
        plan: (await readBody(
          api.POST('/api/v1/clusters/{id}/start-empty', { params, body: {} }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useStartEmpty(project: string, name: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/start-empty', {
          params: {
            path: { id: name },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
          body: { confirm: name },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

export const addToStoragesPlanQuery = (project: string, name: string, storage: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, name, 'storages', { storage }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/clusters/{id}/storages', {
          params: { path: { id: name }, query: { project, dry_run: 'true' } },
          body: { storage },
        }),
      )) as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

/** Adds a storage to the cluster's storages, its schedule and its WAL archive, and starts the first backup there. */
export const addToStorages = async (project: string, name: string, storage: string, key: string) =>
  (await readBody(
    api.POST('/api/v1/clusters/{id}/storages', {
      params: { path: { id: name }, query: { project }, header: { 'Idempotency-Key': key } },
      body: { storage },
    }),
  )) as Operation;

export function useAddToStorages(project: string, name: string, storage: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (key: string) => addToStorages(project, name, storage, key),
    onSuccess: (operation) => {
      trackOperation(client, project, operation);
      return Promise.all(
        [NOUN, 'schedules'].map((noun) =>
          client.invalidateQueries({ queryKey: keys.all(project, noun) }),
        ),
      );
    },
  });
}

export const storageNamesQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'storages'),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/storages', { params: { query: { project, ...paging } } })),
      ),
    select: (page) => page.items.map((s) => s.name),
  });

/** The off-site storages that take backups, oldest first. */
export const offsiteStoragesQuery = (project: string) =>
  queryOptions({ ...storageNamesQuery(project), select: (page) => offsiteNames(page.items) });

/** The names of the storages that failed their last check. */
export const unhealthyStoragesQuery = (project: string) =>
  queryOptions({
    ...storageNamesQuery(project),
    select: (page) => page.items.filter((s) => s.last_check?.ok === false).map((s) => s.name),
  });

/** The cluster's backup schedules. */
export const schedulesQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.list(project, 'schedules', { cluster }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/clusters/{id}/schedules', {
            params: { path: { id: cluster }, query: { project, ...paging } },
          }),
        ),
      ),
    meta: { belongs: (s: Schedule) => s.cluster === cluster },
  });

/** The backups of the last week or more, up to 500. */
export const clusterBackupsQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.list(project, 'backups', { cluster, newest: true }),
    queryFn: () =>
      newestPages(
        (paging) =>
          readBody(
            api.GET('/api/v1/clusters/{id}/backups', {
              params: { path: { id: cluster }, query: { project, ...paging } },
            }),
          ),
        serverNow() - 7 * 86_400_000,
        500,
      ),
    refetchInterval: pollUnlessLive(10_000),
    meta: { belongs: (b: Backup) => b.cluster === cluster || b.cluster_id === cluster },
  });

/** A random name for dry runs. With the real name, a dry run that arrives after the creation would be refused as a duplicate. */
const PLACEHOLDER_NAME = `plan-${crypto.randomUUID().slice(0, 8)}`;

/** A dry run of creating a cluster, which gives its backup times and warnings. They do not depend on the name. */
export const createPlanQuery = (project: string, wanted: Omit<CreateCluster, 'name'>) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, 'new', 'plan', { ...wanted }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/clusters', {
          params: { query: { project, dry_run: 'true' } },
          body: { ...wanted, name: PLACEHOLDER_NAME },
        }),
      )) as Plan,
    retry: false,
    staleTime: 60_000,
  });
