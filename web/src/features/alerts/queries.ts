import {
  infiniteQueryOptions,
  queryOptions,
  useMutation,
  useQueryClient,
} from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { polled, pollUnlessLive } from '~/api/polling';
import { wholeList } from '~/api/pages';
import type { AddNotifier, Alert, PatchNotifier } from '~/api/schema';

export const alertsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'alerts'),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/alerts', { params: { query: { project, ...paging } } })),
      ),
    refetchInterval: pollUnlessLive(10_000),
    meta: { belongs: (a: Alert) => a.state !== 'cleared' },
  });

export const resolvedAlertsQuery = (project: string) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, 'alerts', { state: 'cleared' }),
    queryFn: ({ pageParam }) =>
      readBody(
        api.GET('/api/v1/alerts', {
          params: {
            query: {
              project,
              state: 'cleared',
              limit: '100',
              ...(pageParam ? { cursor: pageParam } : {}),
            },
          },
        }),
      ),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    refetchInterval: pollUnlessLive(10_000),
    meta: { belongs: (a: Alert) => a.state === 'cleared' },
  });

export function useAcknowledge(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (id: string) =>
      readBody(
        api.POST('/api/v1/alerts/{id}/acknowledge', {
          params: { path: { id }, query: { project } },
        }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: keys.all(project, 'alerts') }),
  });
}

export const thresholdsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.part(project, 'alerts', project, 'thresholds'),
    queryFn: () =>
      readBody(api.GET('/api/v1/alerts/thresholds', { params: { query: { project } } })),
    ...polled(10_000),
  });

export function usePatchThresholds(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (thresholds: Record<string, number | null>) =>
      readBody(
        api.PATCH('/api/v1/alerts/thresholds', {
          params: { query: { project } },
          body: { thresholds },
        }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: thresholdsQuery(project).queryKey }),
  });
}

export const notifiersQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, 'notifiers'),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/notifiers', { params: { query: { project, ...paging } } })),
      ),
    refetchInterval: pollUnlessLive(10_000),
  });

function useRefreshNotifiers(project: string) {
  const client = useQueryClient();
  return () => client.invalidateQueries({ queryKey: keys.all(project, 'notifiers') });
}

export function useAddNotifier(project: string) {
  const onSuccess = useRefreshNotifiers(project);
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: AddNotifier }) =>
      readBody(
        api.POST('/api/v1/notifiers', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess,
  });
}

/** Fetches the channel's current ETag, to send as `If-Match` with a change. */
async function tagOf(project: string, id: string) {
  return (
    await readWithEtag(
      api.GET('/api/v1/notifiers/{id}', { params: { path: { id }, query: { project } } }),
    )
  ).tag;
}

export function usePatchNotifier(project: string, id: string) {
  const onSuccess = useRefreshNotifiers(project);
  return useMutation({
    mutationFn: async (body: PatchNotifier) =>
      readBody(
        api.PATCH('/api/v1/notifiers/{id}', {
          params: {
            path: { id },
            query: { project },
            header: { 'If-Match': await tagOf(project, id) },
          },
          body,
        }),
      ),
    onSuccess,
  });
}

export function useTestNotifier(project: string, id: string) {
  const onSettled = useRefreshNotifiers(project);
  return useMutation({
    mutationFn: () =>
      readBody(
        api.POST('/api/v1/notifiers/{id}/test', { params: { path: { id }, query: { project } } }),
      ),
    onSettled,
  });
}

export function useRemoveNotifier(project: string, id: string) {
  const onSuccess = useRefreshNotifiers(project);
  return useMutation({
    mutationFn: async () =>
      readBody(
        api.DELETE('/api/v1/notifiers/{id}', {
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
