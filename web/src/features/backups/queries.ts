import {
  infiniteQueryOptions,
  queryOptions,
  useMutation,
  useQueryClient,
} from '@tanstack/react-query';
import { api, readBody, readResult, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { pollUnlessLive } from '~/api/polling';
import { newestPages } from '~/api/pages';
import type { Backup, ExtractRequest, MissingRowsRequest, Operation, Plan } from '~/api/schema';
import { trackOperation } from '~/features/operations';
import { serverNow } from '~/shared/lib/now';

const NOUN = 'backups';

/** All backups of a cluster, newest first, in pages of 200. */
export const backupsOfQuery = (project: string, cluster: string) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, NOUN, { cluster }),
    queryFn: ({ pageParam }) =>
      readBody(
        api.GET('/api/v1/clusters/{id}/backups', {
          params: {
            path: { id: cluster },
            query: { project, limit: '200', ...(pageParam ? { cursor: pageParam } : {}) },
          },
        }),
      ),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    refetchInterval: pollUnlessLive(),
    // `belongs` tells api/merge.ts whether a backup that arrives in an event is added to this cached list.
    meta: { belongs: (b: Backup) => b.cluster === cluster || b.cluster_id === cluster },
  });

interface Filters {
  status?: string;
  kind?: string;
  cluster?: string;
}

/** The backups of a whole project, newest first, in pages of 100. */
export const allBackupsQuery = (project: string, filters: Filters = {}) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, NOUN, { all: true, ...filters }),
    queryFn: ({ pageParam }) =>
      readBody(
        api.GET('/api/v1/backups', {
          params: {
            query: {
              project,
              limit: '100',
              ...filters,
              ...(pageParam ? { cursor: pageParam } : {}),
            },
          },
        }),
      ),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    refetchInterval: pollUnlessLive(),
    meta: {
      belongs: (b: Backup) =>
        (!filters.status || b.status === filters.status) &&
        (!filters.kind || b.kind === filters.kind) &&
        (!filters.cluster || b.cluster === filters.cluster),
    },
  });

const MOST_RECENT = 2000;

/** A project's backups of the last `days` days, or of all time, within a bound. Events are merged in without a request. */
export const recentBackupsQuery = (project: string, days = Infinity) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { days: String(days) }),
    queryFn: () =>
      newestPages(
        (paging) =>
          readBody(api.GET('/api/v1/backups', { params: { query: { project, ...paging } } })),
        serverNow() - days * 86_400_000,
        MOST_RECENT,
      ),
    refetchInterval: pollUnlessLive(30_000),
    meta: { belongs: () => true },
  });

export const backupQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.detail(project, NOUN, id),
    queryFn: () =>
      readBody(api.GET('/api/v1/backups/{id}', { params: { path: { id }, query: { project } } })),
    refetchInterval: pollUnlessLive(),
  });

export interface ByHandCommands {
  storage?: string;
  commands: string[];
  error?: string | null;
}

/** The commands that restore each copy without Mainstay. An older server returns them only for the first copy. */
export const commandsQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, id, 'commands'),
    queryFn: async (): Promise<ByHandCommands[]> => {
      const body = await readBody(
        api.GET('/api/v1/backups/{id}/commands', { params: { path: { id }, query: { project } } }),
      );
      const { copies } = body;
      return copies && copies.length > 0 ? copies : [{ commands: body.commands }];
    },
    retry: false,
  });

/** The manual steps that restore the backup of an attached cluster. */
export const stepsQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, id, 'steps'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/backups/{id}/steps', { params: { path: { id }, query: { project } } }),
      ),
    retry: false,
  });

/** The operations on a backup. `drill` is a restore test. */
export type BackupVerb = 'verify' | 'drill' | 'delete' | 'copy';

interface Act {
  project: string;
  id: string;
  verb: BackupVerb;
  storage?: string;
}

/** Starts the operation, or returns its plan in a dry run. `key` is the idempotency key, and `tag` the backup's ETag. */
function send(
  { project, id, verb, storage = '' }: Act,
  isDryRun: boolean,
  key?: string,
  tag?: string,
): Promise<Plan | Operation> {
  const query = isDryRun ? { project, dry_run: 'true' } : { project };
  const path = { id };
  const header = {
    ...(tag ? { 'If-Match': tag } : {}),
    ...(key ? { 'Idempotency-Key': key } : {}),
  };
  if (verb === 'delete')
    return readBody(
      api.DELETE('/api/v1/backups/{id}', {
        params: { path, query, header },
        body: isDryRun ? {} : { confirm: id },
      }),
    );
  if (verb === 'copy')
    return readBody(
      api.POST('/api/v1/backups/{id}/copies', {
        params: { path, query, header },
        body: { storage },
      }),
    );
  return readBody(api.POST(`/api/v1/backups/{id}/${verb}`, { params: { path, query, header } }));
}

/** A dry run of the operation, with the backup's ETag. `useBackupAct` sends the tag back, and fails if the backup has changed since. */
export const backupPlanQuery = (act: Act) =>
  queryOptions({
    queryKey: keys.plan(act.project, NOUN, act.id, 'plan', { ...act }),
    queryFn: async () => {
      const { tag } = await readWithEtag(
        api.GET('/api/v1/backups/{id}', {
          params: { path: { id: act.id }, query: { project: act.project } },
        }),
      );
      return { plan: (await send(act, true)) as Plan, tag };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
    enabled: act.verb !== 'copy' || Boolean(act.storage),
  });

export function useBackupAct(act: Act) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) => send(act, false, key, tag),
    onSuccess: (operation) => {
      trackOperation(client, act.project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.all(act.project, NOUN) });
    },
  });
}

/** Pins or unpins a backup, or cancels its deletion. These take effect at once, without an operation. */
export function useMark(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ id, mark }: { id: string; mark: 'pin' | 'unpin' | 'undelete' }) =>
      readBody(
        api.POST(`/api/v1/backups/{id}/${mark}`, { params: { path: { id }, query: { project } } }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: keys.all(project, NOUN) }),
  });
}

/** The URL of a backup's download. The browser fetches it directly, because the file may be too large for the page's memory. */
export const downloadAddress = (project: string, id: string): string =>
  `/api/v1/backups/${encodeURIComponent(id)}/download?project=${encodeURIComponent(project)}`;

/** The backup or the point in time whose tables the user browses. */
export interface Browsed {
  cluster: string;
  engine: string;
  when: { backup: string } | { until: string; from_cluster: string };
}

/** Runs a backup as a temporary instance for half an hour. The `id` in the requests below is that of the returned operation. */
export function useOpenBackup(project: string, body: Browsed['when']) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (key: string) =>
      readResult(
        api.POST('/api/v1/opened-backups', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}

/** The tables of an opened backup. It retries, because a large instance may take longer to start than one request waits. */
export const contentsQuery = (
  project: string,
  id: string,
  database: string | undefined,
  isOpen: boolean,
) =>
  queryOptions({
    queryKey: keys.part(project, 'opened-backups', id, 'contents', { database }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/opened-backups/{id}/contents', {
          params: { path: { id }, query: { project, ...(database ? { database } : {}) } },
        }),
      ),
    enabled: isOpen,
    retry: 20,
    retryDelay: 1000,
    staleTime: Infinity,
  });

export function useQueryBackup(project: string, id: string, database: string | undefined) {
  return useMutation({
    mutationFn: (query: string) =>
      readBody(
        api.POST('/api/v1/opened-backups/{id}/query', {
          params: { path: { id }, query: { project } },
          body: { query, ...(database ? { database } : {}) },
        }),
      ),
  });
}

export const exportAddress = (
  project: string,
  id: string,
  name: string,
  database: string | undefined,
): string => {
  const query = new URLSearchParams({
    project,
    name,
    as: 'csv',
    ...(database ? { database } : {}),
  });
  return `/api/v1/opened-backups/${encodeURIComponent(id)}/file?${query}`;
};

/** A dry run of copying a table from a backup into a cluster. It waits until the form `isComplete`. */
export const extractPlanQuery = (project: string, body: ExtractRequest, isComplete: boolean) =>
  queryOptions({
    queryKey: keys.plan(project, 'restores', 'extract', 'plan', { ...body }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/restores/extract', {
          params: { query: { project, dry_run: 'true' } },
          body,
        }),
      )) as Plan,
    enabled: isComplete,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useExtract(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: ExtractRequest }) =>
      readBody(
        api.POST('/api/v1/restores/extract', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}

/** Starts the operation that counts or adds the rows of a backup that live tables lack. */
export function useMissingRows(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async ({ key, body }: { key: string; body: MissingRowsRequest }) =>
      (await readBody(
        api.POST('/api/v1/restores/missing-rows', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      )) as Operation,
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}
