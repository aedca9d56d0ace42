import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { wholeList } from '~/api/pages';
import type { FinishSso, LinkSso, MapGroup, SetSso, SsoRedirect, StartSso } from '~/api/schema';
import { broadcastSession } from '~/api/session';

/** The start of all query keys here. Single sign-on belongs to no project, and no project's name begins with a slash. */
const KEY = '/sso';
/** Single sign-on is not in the event stream, so it is polled. */
const POLL_MS = 15_000;
const params = { query: {} };

/** What the sign-in page offers of single sign-on. It needs no session. */
export const offerQuery = queryOptions({
  queryKey: [KEY, 'offer'],
  queryFn: () => readBody(api.POST('/api/v1/session/sso/look')),
  retry: false,
});

/** Whether the signed-in user is linked to an account at the identity provider. */
export const linkQuery = queryOptions({
  queryKey: [KEY, 'link'],
  queryFn: () => readBody(api.GET('/api/v1/me/sso')),
  retry: false,
});

export const ssoQuery = queryOptions({
  queryKey: [KEY, 'settings'],
  queryFn: () => readBody(api.GET('/api/v1/sso')),
  refetchInterval: POLL_MS,
  retry: false,
});

export const accountsQuery = queryOptions({
  queryKey: [KEY, 'accounts'],
  queryFn: () =>
    wholeList((paging) => readBody(api.GET('/api/v1/sso/accounts', { params: { query: paging } }))),
  refetchInterval: POLL_MS,
  retry: false,
});

const follow = (redirect: SsoRedirect) => location.assign(redirect.location);

export function useStartSignIn() {
  return useMutation({
    gcTime: 0,
    mutationFn: (body: StartSso) => readBody(api.POST('/api/v1/session/sso/start', { body })),
    onSuccess: follow,
  });
}

/** Sends the browser to the identity provider, to link the signed-in user to an account there. */
export function useStartLink() {
  return useMutation({
    gcTime: 0,
    mutationFn: (body: LinkSso) => readBody(api.POST('/api/v1/me/sso', { body })),
    onSuccess: follow,
  });
}

/**
 * Completes a sign-in after the provider's redirect. The next page replaces this one, so that the provider's code leaves the browser's
 * history.
 */
export function useFinishSignIn() {
  return useMutation({
    mutationFn: (body: FinishSso) => readBody(api.POST('/api/v1/session/sso', { body })),
    onSuccess: (redirect) => {
      broadcastSession('in');
      location.replace(redirect.location);
    },
  });
}

/** Whether `mainstay sso test` started this sign-in, which marks its state with a prefix. */
export const isTest = (body: FinishSso) => body.state.startsWith('test.');

export function useFinishTest() {
  return useMutation({
    mutationFn: (body: FinishSso) => readBody(api.POST('/api/v1/session/sso/test', { body })),
  });
}

function useChange<T>(send: (body: T) => Promise<unknown>) {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: send,
    onSuccess: () => client.invalidateQueries({ queryKey: [KEY] }),
  });
}

export const useSetProvider = () =>
  useChange((body: SetSso) => readBody(api.PATCH('/api/v1/sso', { params, body })));

export const useRemoveProvider = () =>
  useChange((confirm: string) =>
    readBody(api.DELETE('/api/v1/sso', { params, body: { confirm } })),
  );

/** Sets whether single sign-on is required, in which case passwords are refused. */
export const useRequire = () =>
  useChange((required: boolean) =>
    readBody(api.PUT('/api/v1/sso/required', { params, body: { required } })),
  );

export const useMapGroup = () =>
  useChange((body: MapGroup) => readBody(api.PUT('/api/v1/sso/mappings', { params, body })));

export const useUnmapGroup = () =>
  useChange((body: MapGroup) => readBody(api.DELETE('/api/v1/sso/mappings', { params, body })));
