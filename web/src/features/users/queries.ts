import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readResult } from '~/api/client';
import { keys } from '~/api/keys';
import { allPages } from '~/api/pages';
import type { CreateDbUser, Operation, PatchDbUser, Plan } from '~/api/schema';
import { trackOperation } from '~/features/operations';

const NOUN = 'clusters';

export interface Place {
  project: string;
  cluster: string;
}

export const usersQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, id, 'users'),
    queryFn: () =>
      allPages((page) =>
        readBody(
          api.GET('/api/v1/clusters/{id}/users', {
            params: { path: { id }, query: { project, ...page } },
          }),
        ),
      ),
    staleTime: 0,
  });

export const databasesQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, id, 'databases'),
    queryFn: () =>
      allPages((page) =>
        readBody(
          api.GET('/api/v1/clusters/{id}/databases', {
            params: { path: { id }, query: { project, ...page } },
          }),
        ),
      ),
    staleTime: 0,
    gcTime: 0,
  });

export const slotsQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.part(project, NOUN, id, 'slots'),
    queryFn: () =>
      allPages((page) =>
        readBody(
          api.GET('/api/v1/clusters/{id}/slots', {
            params: { path: { id }, query: { project, ...page } },
          }),
        ),
      ),
    refetchInterval: 10_000,
    staleTime: 0,
  });

/**
 * Loads a user's password. Each request is recorded in the audit log, so it is read again only after an operation of the cluster. The password leaves the cache when its dialog
 * closes.
 */
export const credentialsQuery = (project: string, id: string, user: string) =>
  queryOptions({
    queryKey: keys.part(project, 'credentials', id, 'user', { user }),
    queryFn: () =>
      readBody(
        api.GET('/api/v1/clusters/{id}/users/{user}/credentials', {
          params: { path: { id, user }, query: { project } },
        }),
      ),
    staleTime: Infinity,
    gcTime: 0,
  });

export function useCreateUser(project: string, id: string, key: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (body: CreateDbUser) =>
      readResult(
        api.POST('/api/v1/clusters/{id}/users', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}

export function useCreateDatabase(project: string, id: string, key: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (name: string) =>
      readResult(
        api.POST('/api/v1/clusters/{id}/databases', {
          params: { path: { id }, query: { project }, header: { 'Idempotency-Key': key } },
          body: { name },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}

/** A change of a database user, or the deletion of a database. `end-overlap` ends the old password of a rotation early. */
export interface Change {
  verb: 'set' | 'rotate' | 'end-overlap' | 'disable' | 'enable' | 'delete' | 'delete-database';
  /** The name of the user or the database. */
  name: string;
  /** For `set`. */
  patch?: PatchDbUser;
  /** For `rotate`: how long the old password works, in seconds. */
  overlap?: number;
}

/** Sends the request of a change to the cluster `id`. Without an idempotency `key` it is a dry run, which returns the plan. */
function send(
  project: string,
  id: string,
  { verb, name, patch = {}, overlap }: Change,
  key?: string,
): Promise<Plan | Operation> {
  const query = { project, dry_run: key ? undefined : 'true' };
  const body = { confirm: name };
  if (verb === 'delete-database')
    return readBody(
      api.DELETE('/api/v1/clusters/{id}/databases/{database}', {
        params: { path: { id, database: name }, query },
        body,
      }),
    );
  const path = { id, user: name };
  if (verb === 'delete')
    return readBody(
      api.DELETE('/api/v1/clusters/{id}/users/{user}', { params: { path, query }, body }),
    );
  if (verb === 'set')
    return readBody(
      api.PATCH('/api/v1/clusters/{id}/users/{user}', { params: { path, query }, body: patch }),
    );
  const params = { path, query, header: { 'Idempotency-Key': key } };
  if (verb === 'rotate')
    return readBody(
      api.POST('/api/v1/clusters/{id}/users/{user}/rotate', {
        params,
        body: { overlap_seconds: overlap },
      }),
    );
  return readBody(api.POST(`/api/v1/clusters/{id}/users/{user}/${verb}`, { params }));
}

export const changePlanQuery = (project: string, id: string, change: Change) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, id, change.verb, {
      name: change.name,
      patch: change.patch,
      overlap: change.overlap,
    }),
    queryFn: () => send(project, id, change) as Promise<Plan>,
    staleTime: 'static',
    gcTime: 0,
    retry: false,
  });

export function useChange(project: string, id: string, change: Change, key: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () => send(project, id, change, key) as Promise<Operation>,
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}

export function useDeleteSlot(project: string, id: string, slot: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () =>
      readBody(
        api.DELETE('/api/v1/clusters/{id}/slots/{slot}', {
          params: { path: { id, slot }, query: { project } },
          body: { confirm: slot },
        }),
      ),
    onSettled: () => void client.invalidateQueries({ queryKey: slotsQuery(project, id).queryKey }),
  });
}
