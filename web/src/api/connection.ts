import { useSyncExternalStore } from 'react';

/**
 * The state of the connection to the server. `live`: changes arrive as events. `polling`: the server answers but its event stream does not,
 * so lists are fetched again every few seconds. `reconnecting` and `offline`: the server has not answered for 3 or for 10 seconds.
 */
export type Link = 'connecting' | 'live' | 'polling' | 'reconnecting' | 'offline';

export interface Connection {
  link: Link;
  /** When the server stopped answering. It is undefined while the server answers. */
  lostAt?: number;
  /** When the event stream will next try to connect. */
  retryAt?: number;
  signedOut: boolean;
}

let current: Connection = { link: 'connecting', signedOut: false };
const listeners = new Set<() => void>();

export function connection(): Connection {
  return current;
}

export function setConnection(change: Partial<Connection>) {
  const next = { ...current, ...change };
  const fields = Object.keys(next) as (keyof Connection)[];
  if (fields.every((field) => next[field] === current[field])) return;
  current = next;
  for (const listener of listeners) listener();
}

export function subscribeConnection(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export function useConnection(): Connection {
  return useSyncExternalStore(subscribeConnection, connection);
}

const RECONNECTING_MS = 3000;
const OFFLINE_MS = 10_000;
let outageTimers: ReturnType<typeof setTimeout>[] = [];
/** The link while the server answers. */
let linkWhenReachable: Link = 'connecting';
/** It is no part of `Connection`, because each heartbeat would then render every listener again. */
let lastContactAt = Date.now();

/** Returns when the server last answered, in milliseconds since 1970. */
export const lastContact = () => lastContactAt;

/** Records the state of the event stream. With `lost`, it is unknown whether the server still answers. */
export function recordStreamState(state: 'live' | 'polling' | 'lost') {
  linkWhenReachable = state === 'live' ? 'live' : 'polling';
  if (state === 'lost') recordOutage();
  else recordContact();
}

/** Records that the server has answered, even if with an error. This ends an outage. */
export function recordContact() {
  lastContactAt = Date.now();
  for (const timer of outageTimers.splice(0)) clearTimeout(timer);
  setConnection({ lostAt: undefined, retryAt: undefined, link: linkWhenReachable });
}

/** Records that the server has not answered. The link changes only after a delay, because most interruptions are very short. */
export function recordOutage() {
  if (current.lostAt !== undefined) return;
  setConnection({ lostAt: Date.now() });
  outageTimers = [
    setTimeout(() => setConnection({ link: 'reconnecting' }), RECONNECTING_MS),
    setTimeout(() => setConnection({ link: 'offline' }), OFFLINE_MS),
  ];
}
