import { notifications } from '@mantine/notifications';
import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { setConnection } from '~/api/connection';
import { isProblem } from '~/api/problem';
import { broadcastSession } from '~/api/session';
import { discardDrafts } from '~/shared/lib/draft';
import { asSentence } from '~/shared/lib/messages';
import { setDrift } from '~/shared/lib/now';

/**
 * The signed-in user, with the role in each project. Its key has no project, so it stays cached when the project changes. Each fetch
 * also marks the user as signed in, and measures the difference between the server's clock and the browser's.
 */
export const meQuery = queryOptions({
  queryKey: ['me'],
  queryFn: async () => {
    const sent = Date.now();
    const me = await readBody(api.GET('/api/v1/me'));
    setConnection({ signedOut: false });
    // The server is assumed to have read its clock halfway between the request and the response.
    setDrift(Date.parse(me.server_time) - (sent + Date.now()) / 2);
    return me;
  },
  staleTime: 60_000,
});

export function useSignIn() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: { user: string; password: string; code?: string }) =>
      readBody(api.POST('/api/v1/session', { body })),
    onSuccess: (me) => {
      setConnection({ signedOut: false });
      client.setQueryData(meQuery.queryKey, me);
      broadcastSession('in');
    },
  });
}

/** Starts the setup of a second factor during sign-in. The response has the secret, so it is not cached after the form closes. */
export function useSetUpAtSignIn() {
  return useMutation({
    gcTime: 0,
    mutationFn: (body: { user: string; password: string }) =>
      readBody(api.POST('/api/v1/session/second-factor', { body })),
  });
}

export function useSignOut() {
  const client = useQueryClient();
  return useMutation({
    mutationKey: ['sign-out'],
    /** `leave` navigates to a public page. It runs before the cache is cleared, or the current page would fetch its data again. */
    mutationFn: async (leave: () => Promise<void>) => {
      await readBody(api.DELETE('/api/v1/session')).catch((error: unknown) => {
        if (!isProblem(error, 401)) throw error;
      });
      await leave();
    },
    onError: (error) =>
      void notifications.show({
        title: 'You are still signed in',
        message: asSentence(error.message),
        color: 'danger',
        autoClose: false,
        role: 'alert',
      }),
    onSuccess: () => {
      client.clear();
      discardDrafts();
      broadcastSession('out');
    },
  });
}

/** Looks up what a one-time link is for, without using it. */
export function useLinkLook() {
  return useMutation({
    mutationFn: (token: string) => readBody(api.POST('/api/v1/welcome/look', { body: { token } })),
  });
}

/** Uses a one-time link to create a user, join a project or set a password. */
export function useAcceptLink() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: { token: string; name?: string; email?: string; password: string }) =>
      readBody(api.POST('/api/v1/welcome', { body })),
    onSuccess: (me) => {
      // A link does not sign in a user who needs a second factor.
      if (!me.session) return;
      client.setQueryData(meQuery.queryKey, me);
      broadcastSession('in');
    },
  });
}
