import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';

export const projectQuery = (project: string) =>
  queryOptions({
    queryKey: keys.detail(project, 'projects', project),
    queryFn: () =>
      readBody(api.GET('/api/v1/projects/{id}', { params: { path: { id: project }, query: {} } })),
  });

/** Who made it is its owner: what they may is asked for again. */
export function useCreateProject() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, name }: { key: string; name: string }) =>
      readBody(
        api.POST('/api/v1/projects', {
          params: { query: {}, header: { 'Idempotency-Key': key } },
          body: { name },
        }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: ['me'] }),
  });
}
