import type { Operation } from '~/api/schema';
import { kindTitle } from '~/shared/lib/kinds';
import { active } from '~/shared/ui/OperationBar';

/** Returns the kind of an operation with its cluster, such as "Add node, orders-db". */
export function title(o: Operation): string {
  return o.cluster && o.kind !== 'upgrade_hosts' ? `${kindTitle(o)}, ${o.cluster}` : kindTitle(o);
}

/** The views of the operations page. `decision` holds the stuck operations, which wait for a user's decision. */
export type Part = 'running' | 'decision' | 'ended' | 'all';

/** Which part of the list an operation is in. */
export function partOf(o: Operation): Part {
  if (o.status === 'stuck') return 'decision';
  return active(o) ? 'running' : 'ended';
}

interface Filters {
  show?: string;
  kind?: string;
  cluster?: string;
  who?: string;
}

export function filteredOperations(all: readonly Operation[], f: Filters): Operation[] {
  const show = f.show ?? 'running';
  return all.filter(
    (o) =>
      (show === 'all' || partOf(o) === show) &&
      (!f.kind || o.kind === f.kind) &&
      (!f.cluster || o.cluster === f.cluster) &&
      (!f.who || o.requested_by === f.who),
  );
}

/** Merges two lists without duplicates, newest first. For an operation in both, the state in `listed` counts. */
export function merged(running: readonly Operation[], listed: readonly Operation[]): Operation[] {
  const known = new Map([...running, ...listed].map((o) => [o.id, o]));
  return [...known.values()].toSorted((a, b) =>
    a.created_at === b.created_at ? 0 : a.created_at < b.created_at ? 1 : -1,
  );
}

const HOUR = 3_600_000;

/** What the tray shows: what runs or is stuck, then what ended in the last hour. */
export function tray(
  all: readonly Operation[],
  now: number,
): { running: Operation[]; ended: Operation[] } {
  const running = all.filter(active);
  const ended = all.filter(
    (o) => !active(o) && o.finished_at && now - Date.parse(o.finished_at) < HOUR,
  );
  return { running, ended };
}

const DAY = 24 * HOUR;

/** Whether the end of an operation needs no message. Browsing a backup normally ends by being cancelled. */
export const endedQuietly = (o: Operation): boolean =>
  o.kind === 'open_backup' &&
  (o.status === 'cancelled' || o.status === 'succeeded' || o.status === 'unwinding');

/**
 * Selects at most two operations for the bars above a cluster's tabs. `all` is sorted newest first, `dismissed` has the IDs of results that
 * the user closed, and `isMine` says whether an operation was started in this browser. The first bar is the user's own operation, while it
 * runs and for a day after. The second is another running operation, or else the newest result: a failure for a day, any other for ten
 * seconds. An operation whose parent is listed, such as the safety backup of a restore, gets no bar.
 */
export function barsOf(
  all: readonly Operation[],
  now: number,
  dismissed: ReadonlySet<string>,
  isMine: (id: string) => boolean,
): Operation[] {
  const topLevel = all.filter((o) => !endedQuietly(o) && !all.some((p) => p.id === o.parent));
  const resultAge = (o: Operation) =>
    o.finished_at && !dismissed.has(o.id)
      ? now - Date.parse(o.finished_at)
      : Number.POSITIVE_INFINITY;
  const mine = topLevel.find((o) => isMine(o.id) && (active(o) || resultAge(o) < DAY));
  const running = topLevel.find((o) => active(o) && o !== mine);
  const [newest] = topLevel;
  const recentResult =
    newest && newest !== mine && resultAge(newest) < (newest.status === 'failed' ? DAY : 10_000)
      ? newest
      : undefined;
  return [mine, running ?? recentResult].filter((o) => o !== undefined);
}

/** Returns the decisions that a user can make about an operation in its state. The server checks them again. */
export function choices(
  o: Operation,
): ('cancel' | 'force-cancel' | 'retry' | 'skip' | 'abandon')[] {
  if (o.status === 'stuck') return ['retry', 'skip', 'abandon'];
  if (o.status === 'queued') return ['cancel'];
  if (o.status === 'running' && !o.point_of_no_return_passed) return ['cancel'];
  return active(o) ? ['force-cancel'] : [];
}
