import { notifications } from '@mantine/notifications';
import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, ask } from '~/api/client';
import { setConnection } from '~/api/connection';
import { isProblem } from '~/api/problem';
import { tellSession } from '~/api/session';
import { asSentence } from '~/shared/lib/messages';
import { setDrift } from '~/shared/lib/now';

/** Who asks, and the role in each project. Not a project's: it outlives a change of project. */
export const meQuery = queryOptions({
  queryKey: ['me'],
  queryFn: async () => {
    const sent = Date.now();
    const me = await ask(api.GET('/api/v1/me'));
    setConnection({ signedOut: false });
    // Half of the way there and back is the best guess at what the server's clock says now.
    setDrift(Date.parse(me.server_time) - (sent + Date.now()) / 2);
    return me;
  },
  staleTime: 60_000,
});

export function useSignIn() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: { user: string; password: string; code?: string }) => ask(api.POST('/api/v1/session', { body })),
    onSuccess: (me) => {
      setConnection({ signedOut: false });
      client.setQueryData(meQuery.queryKey, me);
      tellSession('in');
    },
  });
}

/** The answer holds the secret: it is not kept when the form closes. */
export function useSetUpAtSignIn() {
  return useMutation({ gcTime: 0, mutationFn: (body: { user: string; password: string }) => ask(api.POST('/api/v1/session/second-factor', { body })) });
}

export function useSignOut() {
  const client = useQueryClient();
  return useMutation({
    /** `leave` goes to where nobody has to be signed in: a page that is still there asks for all that it lost. */
    mutationFn: async (leave: () => Promise<void>) => {
      await ask(api.DELETE('/api/v1/session')).catch((error: unknown) => {
        if (!isProblem(error, 401)) throw error;
      });
      await leave();
    },
    onError: (error) => void notifications.show({ title: 'You are still signed in', message: asSentence(error.message), color: 'danger', autoClose: false, role: 'alert' }),
    onSuccess: () => {
      client.clear();
      tellSession('out');
    },
  });
}

export function useLinkLook() {
  return useMutation({ mutationFn: (token: string) => ask(api.POST('/api/v1/welcome/look', { body: { token } })) });
}

export function useAcceptLink() {
  const client = useQueryClient();
  return useMutation({
    gcTime: 0,
    mutationFn: (body: { token: string; name?: string; email?: string; password: string }) => ask(api.POST('/api/v1/welcome', { body })),
    onSuccess: (me) => {
      // A link does not sign in a user who needs a second factor.
      if (!me.session) return;
      client.setQueryData(meQuery.queryKey, me);
      tellSession('in');
    },
  });
}
