import { useEffect, useRef } from 'react';
import { queryOptions, useMutation, useQuery, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import { pollUnlessLive } from '~/api/polling';
import { wholeList } from '~/api/pages';
import type { CreateBackup, CreateGroup, Group, Operation, Plan, RestoreGroup } from '~/api/schema';
import { trackOperation } from '~/features/operations';

const NOUN = 'groups';

export const groupsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN),
    queryFn: () =>
      wholeList((paging) =>
        readBody(api.GET('/api/v1/groups', { params: { query: { project, ...paging } } })),
      ),
    refetchInterval: pollUnlessLive(),
  });

const groupBackupsQuery = (project: string, group: string) =>
  queryOptions({
    queryKey: keys.list(project, 'group_backups', { group }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/groups/{id}/backups', {
            params: { path: { id: group }, query: { project, ...paging } },
          }),
        ),
      ),
    refetchInterval: pollUnlessLive(),
  });

/** Loads the backups of a group. Events report only the group itself, so its backups are loaded again whenever it changes. */
export function useGroupBackups(project: string, group: Group) {
  const client = useQueryClient();
  const lastSeen = useRef(group);
  useEffect(() => {
    if (lastSeen.current === group) return;
    lastSeen.current = group;
    void client.invalidateQueries({ queryKey: groupBackupsQuery(project, group.id).queryKey });
  }, [client, project, group]);
  return useQuery(groupBackupsQuery(project, group.id));
}

export function useCreateGroup(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: CreateGroup }) =>
      readBody(
        api.POST('/api/v1/groups', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: () => client.invalidateQueries({ queryKey: keys.all(project, NOUN) }),
  });
}

/** Replaces the members of a group. It first reads the group for its ETag, which the API wants in `If-Match`. */
export function useSetMembers(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async (members: string[]) => {
      const params = { path: { id }, query: { project } };
      const { tag } = await readWithEtag(api.GET('/api/v1/groups/{id}', { params }));
      return readBody(
        api.PATCH('/api/v1/groups/{id}', {
          params: { ...params, header: { 'If-Match': tag } },
          body: { members },
        }),
      );
    },
    onSuccess: () => client.invalidateQueries({ queryKey: keys.all(project, NOUN) }),
  });
}

export function useDeleteGroup(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async () => {
      const params = { path: { id }, query: { project } };
      const { tag } = await readWithEtag(api.GET('/api/v1/groups/{id}', { params }));
      await readBody(
        api.DELETE('/api/v1/groups/{id}', { params: { ...params, header: { 'If-Match': tag } } }),
      );
    },
    onSuccess: () => client.invalidateQueries({ queryKey: keys.all(project, NOUN) }),
  });
}

export function useBackUpGroup(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: CreateBackup }) =>
      readBody(
        api.POST('/api/v1/groups/{id}/backups', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      void client.invalidateQueries({ queryKey: keys.lists(project, 'group_backups') });
    },
  });
}

export const groupRestorePlanQuery = (
  project: string,
  id: string,
  body: RestoreGroup | undefined,
) =>
  queryOptions({
    queryKey: keys.plan(project, 'group_backups', id, 'restore', { ...body }),
    queryFn: async () =>
      (await readBody(
        api.POST('/api/v1/group-backups/{id}/restore', {
          params: { path: { id }, query: { project, dry_run: 'true' } },
          body: body as RestoreGroup,
        }),
      )) as Plan,
    enabled: body !== undefined,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useRestoreGroup(project: string, id: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: RestoreGroup }) =>
      readBody(
        api.POST('/api/v1/group-backups/{id}/restore', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}
