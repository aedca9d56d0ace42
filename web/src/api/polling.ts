import { connection } from './connection';

/** How often a list is asked for again: never while the stream says what changes. */
export const pollUnlessLive =
  (ms = 5000) =>
  () =>
    connection().link === 'live' ? (false as const) : ms;

/** Options for a query whose objects are not in the event stream. */
export const polled = (ms: number) => ({ refetchInterval: ms, staleTime: 0 });
