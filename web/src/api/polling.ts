import { connection } from './connection';

/** Returns a `refetchInterval` of `ms` while no events arrive, and of `liveMs` while they do. */
export const pollUnlessLive =
  (ms = 5000, liveMs: number | false = false) =>
  () =>
    connection().link === 'live' ? liveMs : ms;

/** Returns the options for a query whose objects are not in the event stream. */
export const polled = (ms: number) => ({ refetchInterval: ms, staleTime: 0 });
