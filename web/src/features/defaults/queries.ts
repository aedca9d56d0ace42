import { queryOptions, useSuspenseQuery } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import type { Defaults } from '~/api/schema';

/** The server's default values. The router loads them for every signed-in user, so a form rarely has to wait for them. */
export const defaultsQuery = queryOptions({
  queryKey: ['/defaults'],
  queryFn: () => readBody(api.GET('/api/v1/defaults')),
  staleTime: 600_000,
  gcTime: Infinity,
});

export const useDefaults = (): Defaults => useSuspenseQuery(defaultsQuery).data;
