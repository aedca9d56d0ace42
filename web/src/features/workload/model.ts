import type { EnumTable } from '~/api/enums';
import type { DbSession, QueryStats } from '~/api/schema';
import { duration } from '~/shared/lib/time';

export const stateTitles: EnumTable<DbSession['state'], string> = {
  blocked: 'Blocked',
  active: 'Active',
  idle_in_transaction: 'Idle in transaction',
  idle: 'Idle',
};

/** Each node numbers its sessions by itself. */
export const sessionKey = ({ node, id }: Pick<DbSession, 'node' | 'id'>): string => `${node} ${id}`;

export interface Blocker {
  node: string;
  id: number;
  /** Absent if the lock is not held by a client, but by a backup for example. */
  session?: DbSession;
  /** All that wait for it, directly or behind another one; the nearest first. */
  waiting: DbSession[];
}

/** The sessions at the head of each queue for a lock, the one that holds up most first. */
export function blockers(sessions: readonly DbSession[]): Blocker[] {
  const byKey = new Map(sessions.map((s) => [sessionKey(s), s]));
  const behind = new Map<string, Blocker>();
  for (const waiter of sessions) {
    for (const id of waiter.blocked_by) {
      const key = sessionKey({ node: waiter.node, id });
      const blocker = behind.get(key) ?? {
        node: waiter.node,
        id,
        session: byKey.get(key),
        waiting: [],
      };
      blocker.waiting.push(waiter);
      behind.set(key, blocker);
    }
  }
  const withQueue = (head: Blocker): Blocker => {
    const waiting = new Set(head.waiting);
    for (const waiter of waiting)
      for (const next of behind.get(sessionKey(waiter))?.waiting ?? []) waiting.add(next);
    return { ...head, waiting: [...waiting] };
  };
  const heads = [...behind.values()].filter((b) => !b.session?.blocked_by.length);
  return heads.map(withQueue).toSorted((a, b) => b.waiting.length - a.waiting.length);
}

export const databaseAndUser = (q: QueryStats): string =>
  [q.database && `database ${q.database}`, q.user && `user ${q.user}`].filter(Boolean).join(' · ');

/** Most queries take less than a second: 0.04 ms, 12 ms, 1.5 s. */
export function queryTime(seconds: number): string {
  const ms = Number((seconds * 1000).toPrecision(3));
  return ms < 1000 ? `${Number(ms.toFixed(2))} ms` : duration(seconds);
}
