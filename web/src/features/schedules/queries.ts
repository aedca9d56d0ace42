import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { pollUnlessLive } from '~/api/polling';
import { wholeList } from '~/api/pages';
import type { Schedule, SetSchedule } from '~/api/schema';
import { schedulesQuery } from '~/features/clusters';
import type { Of } from './model';

const NOUN = 'schedules';

/** The schedules of a cluster or of a group. */
export const schedulesOf = (project: string, of: Of) =>
  of.kind === 'clusters' ? schedulesQuery(project, of.id) : groupSchedulesQuery(project, of);

const groupSchedulesQuery = (project: string, { id, name }: Of) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { group: name }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/groups/{id}/schedules', {
            params: { path: { id }, query: { project, ...paging } },
          }),
        ),
      ),
    refetchInterval: pollUnlessLive(30_000),
    meta: { belongs: (s: Schedule) => s.group === name },
  });

/** Asks the server for the next five runs of a schedule, without saving it. */
export const previewQuery = (project: string, of: Of, body: SetSchedule, enabled: boolean) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, of.id, 'preview', { ...body }),
    queryFn: () =>
      readBody(
        api.POST(`/api/v1/${of.kind}/{id}/schedules/preview`, {
          params: { path: { id: of.id }, query: { project, count: '5' } },
          body,
        }),
      ),
    enabled,
    retry: false,
    gcTime: 10_000,
    placeholderData: (before) => before,
  });

function useChanged(project: string) {
  const client = useQueryClient();
  return () => client.invalidateQueries({ queryKey: keys.all(project, NOUN) });
}

/** Creates a schedule, or changes the one with the same name. */
export function useSetSchedule(project: string, of: Of) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: SetSchedule }) =>
      readBody(
        api.POST(`/api/v1/${of.kind}/{id}/schedules`, {
          params: { path: { id: of.id }, query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess,
  });
}

/** Loads the current ETag of a schedule, for `If-Match`. */
async function tagOf(project: string, id: string): Promise<string | undefined> {
  return (
    await readWithEtag(
      api.GET('/api/v1/schedules/{id}', { params: { path: { id }, query: { project } } }),
    )
  ).tag;
}

export function usePause(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: async ({ id, verb }: { id: string; verb: 'pause' | 'resume' }) =>
      readBody(
        api.POST(`/api/v1/schedules/{id}/${verb}`, {
          params: {
            path: { id },
            query: { project },
            header: { 'If-Match': await tagOf(project, id) },
          },
        }),
      ),
    onSuccess,
  });
}

export function useRemoveSchedule(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: async (id: string) =>
      readBody(
        api.DELETE('/api/v1/schedules/{id}', {
          params: {
            path: { id },
            query: { project },
            header: { 'If-Match': await tagOf(project, id) },
          },
        }),
      ),
    onSuccess,
  });
}
