import { keepPreviousData, queryOptions } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';

/** The server filters, so that entries beyond the limit of a list can be found too. */
export const objectsQuery = (project: string, cluster: string, filter: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'objects', { filter }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/objects', {
          params: { path: { id: cluster }, query: { project, filter: filter || undefined } },
        }),
      ),
    refetchInterval: 10_000,
    staleTime: 0,
    gcTime: 0,
    placeholderData: keepPreviousData,
  });
