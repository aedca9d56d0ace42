import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { polled } from '~/api/polling';
import { wholeList } from '~/api/pages';
import type { ChangeSecondFactor, PatchMe } from '~/api/schema';
import { meQuery } from '~/features/auth';

export const sessionsQuery = queryOptions({
  queryKey: ['me', 'sessions'],
  queryFn: () =>
    wholeList((paging) => readBody(api.GET('/api/v1/me/sessions', { params: { query: paging } }))),
  ...polled(30_000),
  retry: false,
});

/** Changes the user's own profile. Here and below, `gcTime: 0` keeps requests that may hold a password out of the cache. */
export function usePatchMe() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: PatchMe) =>
      readBody(api.PATCH('/api/v1/me', { params: { query: {} }, body })),
    onSuccess: () => client.invalidateQueries({ queryKey: meQuery.queryKey, exact: true }),
  });
}

export function useChangePassword() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: { current: string; new: string }) =>
      readBody(api.POST('/api/v1/me/password', { params: { query: {} }, body })),
    onSuccess: () => client.invalidateQueries({ queryKey: sessionsQuery.queryKey }),
  });
}

export function useEndSession() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (id: string) =>
      readBody(api.DELETE('/api/v1/me/sessions/{id}', { params: { path: { id }, query: {} } })),
    onSuccess: () => client.invalidateQueries({ queryKey: sessionsQuery.queryKey }),
  });
}

/** Ends all sessions of the user except this one. */
export function useEndOthers() {
  const client = useQueryClient();
  return useMutation({
    mutationFn: () => readBody(api.DELETE('/api/v1/me/sessions', { params: { query: {} } })),
    onSuccess: () => client.invalidateQueries({ queryKey: sessionsQuery.queryKey }),
  });
}

export const secondFactorQuery = queryOptions({
  queryKey: ['me', 'second-factor'],
  queryFn: () => readBody(api.GET('/api/v1/me/second-factor', { params: { query: {} } })),
  retry: false,
});

function useSecondFactorChanged() {
  const client = useQueryClient();
  return () => client.invalidateQueries({ queryKey: meQuery.queryKey });
}

/** The answer holds the secret: it is not kept when the dialog closes. */
export function useSetUpSecondFactor() {
  const onSuccess = useSecondFactorChanged();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: ChangeSecondFactor) =>
      readBody(api.POST('/api/v1/me/second-factor', { params: { query: {} }, body })),
    onSuccess,
  });
}

export function useConfirmSecondFactor() {
  const onSuccess = useSecondFactorChanged();
  return useMutation({
    mutationFn: (code: string) =>
      readBody(
        api.POST('/api/v1/me/second-factor/confirm', { params: { query: {} }, body: { code } }),
      ),
    onSuccess,
  });
}

export function useDisableSecondFactor() {
  const onSuccess = useSecondFactorChanged();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: ChangeSecondFactor) =>
      readBody(api.DELETE('/api/v1/me/second-factor', { params: { query: {} }, body })),
    onSuccess,
  });
}

/** Looks up the pending `mainstay login` that shows this code. */
export function useFindCliLogin() {
  return useMutation({
    mutationFn: (code: string) =>
      readBody(api.POST('/api/v1/cli-logins/look', { params: { query: {} }, body: { code } })),
  });
}

export function useDecideCliLogin(code: string) {
  const request = { params: { query: {} }, body: { code } };
  return useMutation({
    mutationFn: (decision: 'approve' | 'deny') =>
      decision === 'approve'
        ? readBody(api.POST('/api/v1/cli-logins/approve', request))
        : readBody(api.POST('/api/v1/cli-logins/deny', request)),
  });
}
