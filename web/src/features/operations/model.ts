import type { Operation } from '~/api/schema';
import { kindTitle } from '~/shared/lib/kinds';
import { active } from '~/shared/ui/OperationBar';

/** What is done to what: "Add node, orders-db". */
export function title(o: Operation): string {
  return o.cluster && o.kind !== 'upgrade_hosts' ? `${kindTitle(o)}, ${o.cluster}` : kindTitle(o);
}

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
    (o) => (show === 'all' || partOf(o) === show) && (!f.kind || o.kind === f.kind) && (!f.cluster || o.cluster === f.cluster) && (!f.who || o.requested_by === f.who),
  );
}

/** Both lists as one, the newest first. */
export function merged(running: readonly Operation[], listed: readonly Operation[]): Operation[] {
  const known = new Map([...running, ...listed].map((o) => [o.id, o]));
  return [...known.values()].toSorted((a, b) => (a.created_at === b.created_at ? 0 : a.created_at < b.created_at ? 1 : -1));
}

const HOUR = 3_600_000;

/** What the tray shows: what runs or is stuck, then what ended in the last hour. */
export function tray(all: readonly Operation[], now: number): { running: Operation[]; ended: Operation[] } {
  const running = all.filter(active);
  const ended = all.filter((o) => !active(o) && o.finished_at && now - Date.parse(o.finished_at) < HOUR);
  return { running, ended };
}

const DAY = 24 * HOUR;

/** Browsing a backup ends by being cancelled, which is no news. */
export const endedQuietly = (o: Operation): boolean => o.kind === 'open_backup' && (o.status === 'cancelled' || o.status === 'succeeded' || o.status === 'unwinding');

/**
 * What the bars of a cluster show. First the act that was asked for in this browser: while it runs, and its result until that was
 * read. Then what else runs. What an operation does on the way, such as the safety backup of a restore, is in its steps.
 */
export function barsOf(all: readonly Operation[], now: number, read: ReadonlySet<string>, asked: (id: string) => boolean): Operation[] {
  const whole = all.filter((o) => !endedQuietly(o) && !all.some((p) => p.id === o.parent));
  const since = (o: Operation) => (o.finished_at && !read.has(o.id) ? now - Date.parse(o.finished_at) : Number.POSITIVE_INFINITY);
  const mine = whole.find((o) => asked(o.id) && (active(o) || since(o) < DAY));
  const running = whole.find((o) => active(o) && o !== mine);
  const [newest] = whole;
  const news = newest && newest !== mine && since(newest) < (newest.status === 'failed' ? DAY : 10_000) ? newest : undefined;
  return [mine, running ?? news].filter((o) => o !== undefined);
}

/** Which choices make sense; the server has the last word. */
export function choices(o: Operation): ('cancel' | 'force-cancel' | 'retry' | 'skip' | 'abandon')[] {
  if (o.status === 'stuck') return ['retry', 'skip', 'abandon'];
  if (o.status === 'queued') return ['cancel'];
  if (o.status === 'running' && !o.point_of_no_return_passed) return ['cancel'];
  return active(o) ? ['force-cancel'] : [];
}
