import { useSyncExternalStore } from 'react';

/**
 * The state of the connection to the server. `live`: changes arrive as events. `polling`: the server has no event stream, so lists
 * are fetched again every few seconds. `reconnecting` and `offline`: the server has not answered for 3 or for 10 seconds.
 */
export type Link = 'connecting' | 'live' | 'polling' | 'reconnecting' | 'offline';

export interface Connection {
  link: Link;
  /** When the server last answered, in milliseconds since 1970. */
  heardAt: number;
  /** When the server stopped answering. It is undefined while the server answers. */
  lostAt?: number;
  /** When the event stream will next try to connect. */
  retryAt?: number;
  signedOut: boolean;
}

let current: Connection = { link: 'connecting', heardAt: Date.now(), signedOut: false };
const listeners = new Set<() => void>();

export function connection(): Connection {
  return current;
}

export function setConnection(change: Partial<Connection>) {
  const next = { ...current, ...change };
  const same = (Object.keys(next) as (keyof Connection)[]).every((k) => next[k] === current[k]);
  current = next;
  if (!same) for (const tell of listeners) tell();
}

export function subscribeConnection(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export function useConnection(): Connection {
  return useSyncExternalStore(subscribeConnection, connection);
}

/** Whether the user can send commands, which is the case unless the link is `offline`. */
export function useConnected(): boolean {
  return useConnection().link !== 'offline';
}

const RECONNECTING_MS = 3000;
const OFFLINE_MS = 10_000;
let timers: ReturnType<typeof setTimeout>[] = [];
/** The link to return to when the server answers again. */
let mode: 'connecting' | 'live' | 'polling' = 'connecting';

/** Records that the server answers, and whether the page gets events or has to poll. */
export function setMode(to: 'live' | 'polling') {
  mode = to;
  heard();
  setConnection({ link: mode });
}

/** Records that the server has answered, even if with an error. This ends an outage. */
export function heard() {
  const at = Date.now();
  if (current.lostAt !== undefined) {
    for (const timer of timers) clearTimeout(timer);
    timers = [];
    setConnection({ heardAt: at, lostAt: undefined, retryAt: undefined, link: mode });
  } else if (at - current.heardAt > 1000) {
    // The time is updated at most once a second, because each update notifies every listener.
    setConnection({ heardAt: at });
  }
}

/** Records that the server has not answered. The link changes only after a delay, because most interruptions are very short. */
export function lost() {
  if (current.lostAt !== undefined) return;
  setConnection({ lostAt: Date.now() });
  timers = [
    setTimeout(() => setConnection({ link: 'reconnecting' }), RECONNECTING_MS),
    setTimeout(() => setConnection({ link: 'offline' }), OFFLINE_MS),
  ];
}
