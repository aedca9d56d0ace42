import { queryOptions } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';

/** Events of several nouns: the stream changes none of them here, so they are asked for again. */
export const activityQuery = (project: string, cluster: string) =>
  queryOptions({
    queryKey: keys.part(project, 'clusters', cluster, 'activity'),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/activity', {
          params: { path: { id: cluster }, query: { project } },
        }),
      ),
    refetchInterval: 5000,
  });
