import { queryOptions } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';

export interface Source {
  project: string;
  cluster: string;
  database?: string;
}

/** Each request is an entry of the audit log: none is sent unless the reader asks, and no data stays in the cache. */
const once = { staleTime: 'static', gcTime: 0, retry: false } as const;

export const itemsQuery = (
  { project, cluster, database }: Source,
  pattern: string | undefined,
  cursor: string | undefined,
) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'data', { database, pattern, cursor }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/data', {
          params: { path: { id: cluster }, query: { project, database, pattern, cursor } },
        }),
      ),
    ...once,
  });

export const rowsQuery = (
  { project, cluster, database }: Source,
  name: string,
  selection: { filter?: string; sort?: string },
  cursor: string | undefined,
) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'rows', {
      database,
      name,
      ...selection,
      cursor,
    }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/data/rows', {
          params: {
            path: { id: cluster },
            query: { project, database, name, ...selection, cursor },
          },
        }),
      ),
    ...once,
  });
