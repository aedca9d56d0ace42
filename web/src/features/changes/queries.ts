import {
  infiniteQueryOptions,
  queryOptions,
  useMutation,
  useQueryClient,
} from '@tanstack/react-query';
import { api, readBody, readResult } from '~/api/client';
import { keys } from '~/api/keys';
import { allPages } from '~/api/pages';
import type { Plan, UndoChange } from '~/api/schema';
import { trackOperation } from '~/features/operations';
import { CSV_HEADER, csvLines, type Filters } from './model';

const NOUN = 'changes';
/** Values are below another noun, so that they are not read again with the list: each reading is in the audit log. */
const ROWS = 'changed-rows';
const POLL_MS = 5000;
/** A search reads the archive, and each of its pages is read again. */
const SEARCH_POLL_MS = 15_000;
/** So many kept rows are shown. The download has all. */
const KEPT_ROWS = 50;

export const allChanges = (project: string) => ({ queryKey: keys.all(project, NOUN) });

export const changesQuery = (project: string, cluster: string, filters: Filters) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, NOUN, { cluster, ...filters }),
    queryFn: ({ pageParam }) =>
      readBody(
        api.GET('/api/v1/clusters/{id}/changes', {
          params: {
            path: { id: cluster },
            query: { project, ...filters, limit: '100', cursor: pageParam || undefined },
          },
        }),
      ),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    refetchInterval: ({ state }) =>
      (filters.notable && !filters.table ? POLL_MS : SEARCH_POLL_MS) *
      (state.data?.pages.length ?? 1),
    staleTime: 0,
  });

export const changeQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.detail(project, NOUN, id),
    queryFn: () =>
      readBody(api.GET('/api/v1/changes/{id}', { params: { path: { id }, query: { project } } })),
    staleTime: 0,
    refetchInterval: ({ state }) => state.data !== undefined && POLL_MS,
  });

const readRows = (
  project: string,
  id: string,
  query: { limit: string; cursor?: string; kept?: 'true' },
) =>
  readBody(
    api.GET('/api/v1/changes/{id}/rows', {
      params: { path: { id }, query: { project, ...query } },
    }),
  );

/** Some rows before and after a change. The server has them once the change was counted. */
export const sampleQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, ROWS, id, 'sample'),
    queryFn: () => allPages((paging) => readRows(project, id, paging)),
    staleTime: Infinity,
    gcTime: 0,
  });

/** The first rows that the count or undo with the ID `operation` has kept. */
export const keptQuery = (project: string, id: string, operation: string) =>
  queryOptions({
    queryKey: keys.part(project, ROWS, id, 'kept', { operation }),
    queryFn: () => readRows(project, id, { kept: 'true', limit: String(KEPT_ROWS) }),
    staleTime: Infinity,
    gcTime: 0,
  });

/** Reads all kept rows as CSV. Each page becomes a `Blob`, which the browser need not keep in memory. */
export async function readKeptCsv(project: string, id: string): Promise<Blob> {
  const parts = [new Blob([CSV_HEADER])];
  let cursor: string | undefined;
  do {
    const page = await readRows(project, id, { kept: 'true', limit: '500', cursor });
    parts.push(new Blob([csvLines(page.items)]));
    cursor = page.next ?? undefined;
  } while (cursor);
  return new Blob(parts, { type: 'text/csv' });
}

export const undoPlanQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, id, 'undo'),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/changes/{id}/undo', {
          params: { path: { id }, query: { project, dry_run: 'true' } },
          body: {},
        }),
      )) as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

/** Starts the operation that undoes a change, or only counts what that would do. */
export function useStartUndo(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: UndoChange }) =>
      readResult(
        api.POST('/api/v1/changes/{id}/undo', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}
