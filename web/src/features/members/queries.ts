import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readResult } from '~/api/client';
import { keys } from '~/api/keys';
import { pollUnlessLive, polled } from '~/api/polling';
import { meQuery } from '~/features/auth';
import { allPages, wholeList } from '~/api/pages';
import type { Invite, PatchUser, Plan, Role, User } from '~/api/schema';

const NOUN = 'members';

export const membersQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/projects/{id}/members', {
            params: { path: { id: project }, query: paging },
          }),
        ),
      ),
    refetchInterval: pollUnlessLive(15_000),
    retry: false,
  });

export const invitationsQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(project, NOUN, { invited: true }),
    queryFn: () =>
      wholeList((paging) =>
        readBody(
          api.GET('/api/v1/projects/{id}/invitations', {
            params: { path: { id: project }, query: paging },
          }),
        ),
      ),
    ...polled(15_000),
    retry: false,
  });

function useChanged(project: string) {
  const client = useQueryClient();
  return () => client.invalidateQueries({ queryKey: keys.all(project, NOUN) });
}

/** Invites a person. The answer contains the secret link, so it leaves the cache when the dialog closes. */
export function useInvite(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    gcTime: 0,
    mutationFn: ({ key, body }: { key: string; body: Invite }) =>
      readResult(
        api.POST('/api/v1/projects/{id}/invitations', {
          params: { path: { id: project }, query: {}, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess,
  });
}

/** Withdraws an invitation. */
export function useWithdraw(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: (invitation: string) =>
      readBody(
        api.DELETE('/api/v1/projects/{id}/invitations/{invitation}', {
          params: { path: { id: project, invitation }, query: {} },
        }),
      ),
    onSuccess,
  });
}

export function useSetRole(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: ({ user, role }: { user: string; role: Role }) =>
      readBody(
        api.PATCH('/api/v1/projects/{id}/members/{user}', {
          params: { path: { id: project, user }, query: {} },
          body: { role },
        }),
      ),
    onSuccess,
  });
}

/** What ends with the member's removal, and which secrets the member has seen. */
export const removalPlanQuery = (project: string, user: string) =>
  queryOptions({
    queryKey: keys.plan(project, NOUN, user, 'remove'),
    queryFn: async () =>
      (await readBody(
        api.DELETE('/api/v1/projects/{id}/members/{user}', {
          params: { path: { id: project, user }, query: { dry_run: 'true' } },
        }),
      )) as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useRemoveMember(project: string) {
  const onSuccess = useChanged(project);
  return useMutation({
    mutationFn: (user: string) =>
      readBody(
        api.DELETE('/api/v1/projects/{id}/members/{user}', {
          params: { path: { id: project, user }, query: {} },
        }),
      ),
    onSuccess,
  });
}

/** A link that sets a new password; it is not kept when the dialog closes. */
export function usePasswordLink() {
  return useMutation({
    gcTime: 0,
    mutationFn: ({ key, user }: { key: string; user: string }) =>
      readResult(
        api.POST('/api/v1/users/{id}/password-link', {
          params: { path: { id: user }, query: {}, header: { 'Idempotency-Key': key } },
        }),
      ),
  });
}

/** The users of the installation. The query key begins with a slash, so that it cannot be mistaken for a project's name. */
export const peopleQuery = queryOptions({
  queryKey: ['/users', 'all'],
  queryFn: () =>
    allPages((paging) => readBody(api.GET('/api/v1/users', { params: { query: paging } }))),
  ...polled(15_000),
  retry: false,
});

export const secondFactorPolicyQuery = queryOptions({
  queryKey: ['/users', 'second-factor-policy'],
  queryFn: () => readBody(api.GET('/api/v1/second-factor-policy', { params: { query: {} } })),
  ...polled(15_000),
  retry: false,
});

function usePeopleChanged() {
  const client = useQueryClient();
  return () => client.invalidateQueries({ queryKey: ['/users'] });
}

export function useRequireSecondFactor() {
  const onSuccess = usePeopleChanged();
  return useMutation({
    mutationFn: (required: boolean) =>
      readBody(
        api.PUT('/api/v1/second-factor-policy', { params: { query: {} }, body: { required } }),
      ),
    onSuccess,
  });
}

export function useResetSecondFactor() {
  const onSuccess = usePeopleChanged();
  return useMutation({
    mutationFn: (id: string) =>
      readBody(
        api.DELETE('/api/v1/users/{id}/second-factor', { params: { path: { id }, query: {} } }),
      ),
    onSuccess,
  });
}

/** A change of a user's status or rights, or the user's deletion. */
export type UserChange = PatchUser | 'delete';

async function changeUser(user: User, change: UserChange, query: { dry_run?: 'true' }) {
  const params = { path: { id: user.id }, query };
  return change === 'delete'
    ? readBody(api.DELETE('/api/v1/users/{id}', { params, body: { confirm: user.name } }))
    : readBody(api.PATCH('/api/v1/users/{id}', { params, body: change }));
}

/** What ends with the change, and which secrets the user has seen. */
export const userChangePlanQuery = (user: User, change: UserChange) =>
  queryOptions({
    queryKey: keys.plan('/installation', 'users', user.id, 'change', { change }),
    queryFn: async () => (await changeUser(user, change, { dry_run: 'true' })) as Plan,
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useChangeUser(user: User, change: UserChange) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () => changeUser(user, change, {}),
    onSuccess: async () => {
      // Administrators can change themselves, and may then no longer list the users.
      const isSelf = client.getQueryData(meQuery.queryKey)?.id === user.id;
      await client.invalidateQueries({ queryKey: isSelf ? meQuery.queryKey : ['/users'] });
    },
  });
}
