import { focusManager, QueryClient } from '@tanstack/react-query';
import { connection, subscribeConnection } from './connection';
import { isPlan, isStreamed } from './keys';
import { fetchAndMerge } from './merge';
import { pollUnlessLive } from './polling';
import { ApiProblem } from './problem';

/** Data without events is fetched again when it is shown and is older than this. */
const STALE_MS = 10_000;

// Without a session the tab counts as hidden, so that no query polls or retries.
subscribeConnection(() => focusManager.setFocused(connection().signedOut ? false : undefined));

export const createQueryClient = () =>
  new QueryClient({
    defaultOptions: {
      queries: {
        persister: fetchAndMerge,
        // A machine without internet still reaches its own server.
        networkMode: 'always',
        staleTime: ({ queryKey }) =>
          connection().link === 'live' && (isStreamed(queryKey) || isPlan(queryKey))
            ? Number.POSITIVE_INFINITY
            : STALE_MS,
        refetchInterval: ({ queryKey }) => isStreamed(queryKey) && pollUnlessLive(STALE_MS)(),
        retry: (failures, error) => !(error instanceof ApiProblem) && failures < 3,
        retryDelay: (failures) => 1000 * 2 ** failures,
      },
      mutations: { networkMode: 'always', retry: false },
    },
  });
