import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, ask } from '~/api/client';
import { wholeList } from '~/api/pages';
import type { FinishSso, LinkSso, MapGroup, SetSso, SsoRedirect, StartSso } from '~/api/schema';
import { tellSession } from '~/api/session';

/** Single sign-on belongs to no project. Its key is no name that a project can have. */
const KEY = '/sso';
/** It is not in the event stream. */
const POLL_MS = 15_000;
const params = { query: {} };

export const offerQuery = queryOptions({ queryKey: [KEY, 'offer'], queryFn: () => ask(api.POST('/api/v1/session/sso/look')), retry: false });

export const linkQuery = queryOptions({ queryKey: [KEY, 'link'], queryFn: () => ask(api.GET('/api/v1/me/sso')), retry: false });

export const ssoQuery = queryOptions({ queryKey: [KEY, 'settings'], queryFn: () => ask(api.GET('/api/v1/sso')), refetchInterval: POLL_MS, retry: false });

export const accountsQuery = queryOptions({
  queryKey: [KEY, 'accounts'],
  queryFn: () => wholeList((paging) => ask(api.GET('/api/v1/sso/accounts', { params: { query: paging } }))),
  refetchInterval: POLL_MS,
  retry: false,
});

const follow = (redirect: SsoRedirect) => location.assign(redirect.location);

export function useStartSignIn() {
  return useMutation({ gcTime: 0, mutationFn: (body: StartSso) => ask(api.POST('/api/v1/session/sso/start', { body })), onSuccess: follow });
}

export function useStartLink() {
  return useMutation({ gcTime: 0, mutationFn: (body: LinkSso) => ask(api.POST('/api/v1/me/sso', { body })), onSuccess: follow });
}

/** The next page replaces this one, so that the provider's code leaves the history. */
export function useFinishSignIn() {
  return useMutation({
    mutationFn: (body: FinishSso) => ask(api.POST('/api/v1/session/sso', { body })),
    onSuccess: (redirect) => {
      tellSession('in');
      location.replace(redirect.location);
    },
  });
}

/** The state of a sign-in that `mainstay sso test` has started begins with this. */
export const isTest = (body: FinishSso) => body.state.startsWith('test.');

export function useFinishTest() {
  return useMutation({ mutationFn: (body: FinishSso) => ask(api.POST('/api/v1/session/sso/test', { body })) });
}

function useChange<T>(send: (body: T) => Promise<unknown>) {
  const client = useQueryClient();
  return useMutation({ gcTime: 0, mutationFn: send, onSuccess: () => client.invalidateQueries({ queryKey: [KEY] }) });
}

export const useSetProvider = () => useChange((body: SetSso) => ask(api.PATCH('/api/v1/sso', { params, body })));

export const useRemoveProvider = () => useChange((confirm: string) => ask(api.DELETE('/api/v1/sso', { params, body: { confirm } })));

export const useRequire = () => useChange((required: boolean) => ask(api.PUT('/api/v1/sso/required', { params, body: { required } })));

export const useMapGroup = () => useChange((body: MapGroup) => ask(api.PUT('/api/v1/sso/mappings', { params, body })));

export const useUnmapGroup = () => useChange((body: MapGroup) => ask(api.DELETE('/api/v1/sso/mappings', { params, body })));
