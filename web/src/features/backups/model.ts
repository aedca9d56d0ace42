import { loadedAfter } from '~/api/pages';
import type { Backup, BackupCopy } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { errorOf, statusOf } from '~/shared/lib/failure';
import { plainText } from '~/shared/lib/messages';
import { lookOf } from '~/shared/lib/statuses';
import { endOfDay, moment, parse, type Clock } from '~/shared/lib/time';
import type { BackupsSearch } from './search';

const kinds: Record<string, string> = {
  manual: 'Manual',
  scheduled: 'Scheduled',
  promotion: 'Promotion',
  final: 'Final',
  pre_restore: 'Before a restore',
};

export const backupKinds = Object.keys(kinds);

export const backupKind = (kind: string): string =>
  Object.hasOwn(kinds, kind) ? (kinds[kind] ?? kind) : kind.replaceAll('_', ' ');

/** A backup that Mainstay made by itself has the kind `scheduled` too, but no schedule. */
export const kindOf = (b: Backup): string =>
  b.kind === 'scheduled' && !b.schedule ? 'Automatic' : backupKind(b.kind);

/** The titles of the server's checks. A check that is not listed gets its name with spaces. */
const checks: Record<string, string> = {
  source_read: 'Read from the cluster',
  read_back: 'Read back from the storage',
};

export function checkTitle(name: string): string {
  if (Object.hasOwn(checks, name)) return checks[name] ?? name;
  const words = name.replaceAll('_', ' ');
  return words.charAt(0).toUpperCase() + words.slice(1);
}

/** Returns the bytes that the backup added to all its storages, or `undefined` if no copy reports any. */
export function addedBytes(b: Backup): number | undefined {
  const known = b.copies.map((c) => c.added_bytes).filter((n) => n !== null && n !== undefined);
  return known.length > 0 ? known.reduce((sum, n) => sum + n, 0) : undefined;
}

export function tookSeconds(b: Backup): number | undefined {
  const [start, end] = [parse(b.created_at), parse(b.finished_at)];
  return start === undefined || end === undefined ? undefined : (end - start) / 1000;
}

/** Whether the backup can be restored: it is completed or partial, and has a completed copy. */
export function restorable(b: Backup): boolean {
  return (
    (b.status === 'completed' || b.status === 'partial') &&
    b.copies.some((c) => c.status === 'completed')
  );
}

/** Returns why the backup cannot be used, or `undefined` if it is restorable. */
export function unusable(b: Backup): string | undefined {
  if (restorable(b)) return undefined;
  return b.status === 'running'
    ? 'The backup is still running.'
    : `The backup’s status is “${lookOf('backup', statusOf(b)).word.toLowerCase()}”.`;
}

/** Whether the backup counts as good: it is completed, and its verification (`proof`) is neither suspicious nor unknown. */
export const sound = (b: Backup): boolean =>
  b.status === 'completed' && ['idle', 'good'].includes(lookOf('proof', b.proof).tone);

/** Whether the backup is scheduled for deletion, which can be cancelled until `deleting_until`. */
export const isGoing = (b: Backup): boolean => b.status === 'deleting' && Boolean(b.deleting_until);

/** Whether the copy is or was deleted on purpose, so that its absence is no fault of the backup. */
export const isLetGo = (c: BackupCopy): boolean =>
  c.status === 'deleting' || c.status === 'expired';

/** Whether some copies are scheduled for deletion, which can still be cancelled, while the backup itself stays. */
export const copiesGoing = (b: Backup): boolean =>
  !isGoing(b) && b.copies.some((c) => c.status === 'deleting' && Boolean(c.deleting_until));

/** Returns the storages of the backup's copies, except those that have expired. */
export const placesOf = (b: Backup): string[] =>
  b.copies.filter((c) => c.status !== 'expired').map((c) => c.storage);

/** The retention of one copy, if it differs from that of its backup. */
export type Stay =
  /** The copy was deleted, or is kept past its retention period. `why` is the server's reason. */
  | { is: 'gone' | 'kept'; why: string }
  /** The copy is scheduled for deletion, which can be cancelled until `until`. */
  | { is: 'going'; until?: string }
  | { is: 'until'; until: string };

export function stayOf(c: BackupCopy): Stay | undefined {
  if (c.status === 'expired')
    return {
      is: 'gone',
      why: c.keep_reason || 'deleted when its retention period in this storage ended',
    };
  if (c.status === 'deleting') return { is: 'going', until: c.deleting_until ?? undefined };
  if (c.keep_reason) return { is: 'kept', why: c.keep_reason };
  return c.expires_at ? { is: 'until', until: c.expires_at } : undefined;
}

/** Returns a short label for a copy, such as "local: completed", with its error if it has one. */
export function copyName(c: BackupCopy): string {
  const word = lookOf('copy', c.status).word.toLowerCase();
  if (c.status === 'expired') return `${c.storage}: ${word}, retention period ended`;
  return `${c.storage}: ${word}${c.error && !isLetGo(c) ? `, ${plainText(c.error, c.error_actions)}` : ''}`;
}

/** Returns the backup's error in one line, or else that of its first failed copy. */
export function trouble(b: Backup): string | undefined {
  if (b.error || b.cancelled) return errorOf(b);
  const bad = b.copies.find((c) => c.error && !isLetGo(c));
  return bad ? plainText(`${bad.storage}: ${bad.error}`, bad.error_actions) : undefined;
}

/** Returns why the backup is kept. It prefers the bare retention rule, because the expiry time is shown separately. */
export function keptBecause(b: Backup): string {
  return b.keep_rule ? plainText(b.keep_rule) : plainText(b.keep_reason, b.keep_reason_actions);
}

/** Returns the time of the backup's data, or its start while that is not known. */
export const asOf = (b: Backup): string => b.data_as_of ?? b.created_at;

/** Names a backup in a sentence by its time, followed by its verification or status in parentheses. */
export function nameOf(b: Backup, now: number, clock: Clock = {}): string {
  const at = parse(asOf(b));
  const proof =
    b.status === 'completed'
      ? lookOf('proof', b.proof).word.toLowerCase()
      : lookOf('backup', statusOf(b)).word.toLowerCase();
  return `${at === undefined ? b.id : moment(at, now, clock)} (${proof})`;
}

export function filteredBackups(all: readonly Backup[], s: BackupsSearch): Backup[] {
  const q = s.q?.toLowerCase();
  // The dates are in the browser's time zone, and the day `until` is included.
  const from = s.from ? new Date(`${s.from}T00:00:00`).getTime() : undefined;
  const until = s.until ? endOfDay(s.until).getTime() : undefined;
  return all.filter((b) => {
    const at = from === undefined && until === undefined ? 0 : (parse(b.created_at) ?? 0);
    return (
      (!q ||
        `${b.id} ${b.cluster} ${b.description} ${b.method} ${b.error ?? ''}`
          .toLowerCase()
          .includes(q)) &&
      (!s.status || statusOf(b) === s.status) &&
      (!s.kind || b.kind === s.kind) &&
      (!s.cluster || b.cluster === s.cluster) &&
      (!s.storage || b.copies.some((c) => c.storage === s.storage)) &&
      (from === undefined || at >= from) &&
      (until === undefined || at < until)
    );
  });
}

export const hasFilters = (s: BackupsSearch): boolean =>
  Boolean(s.q || s.status || s.kind || s.storage || s.cluster || s.from || s.until);

/** Whether backups older than the loaded ones could match the filters. */
export const olderMayMatch = (loaded: readonly Backup[], s: BackupsSearch): boolean =>
  !s.from || loadedAfter(loaded, true) >= new Date(`${s.from}T00:00:00`).getTime();

/** Whether the backup to restore, an ID or `newest`, is not among the loaded ones. */
export const lacksBackup = (loaded: readonly Backup[], wanted = 'newest'): boolean =>
  !loaded.some((b) => (wanted === 'newest' ? sound(b) && restorable(b) : b.id === wanted));

export type DayState = 'good' | 'partial' | 'failed' | 'running' | 'none' | 'unknown';

/** One cluster's backups of one day, in the `DayStrip`. */
export interface Cell {
  /** Midnight in the reader's zone. */
  day: number;
  state: DayState;
  backups: Backup[];
  /** The day may have backups that are not loaded. */
  hasMore?: boolean;
}

/** One cluster's row in the `DayStrip`. */
export interface Lane {
  cluster: string;
  cells: Cell[];
  /** Whether any of the days has a good backup. */
  good: boolean;
}

/** The last `days` midnights of the reader's zone, the oldest first. */
export function lastDays(now: number, days: number): number[] {
  const today = new Date(now);
  return Array.from({ length: days }, (_, n) =>
    new Date(today.getFullYear(), today.getMonth(), today.getDate() - (days - 1 - n)).getTime(),
  );
}

const isUnknown = (b: Backup) =>
  lookOf('backup', b.status).tone === 'unknown' || lookOf('proof', b.proof).tone === 'unknown';

function stateOf(backups: readonly Backup[], hasMore: boolean): DayState {
  if (backups.some(sound)) return 'good';
  if (hasMore || backups.some(isUnknown)) return 'unknown';
  if (backups.some((b) => b.status === 'partial' || b.proof === 'suspicious')) return 'partial';
  if (backups.some((b) => b.status === 'running')) return 'running';
  return backups.some((b) => statusOf(b) === 'failed') ? 'failed' : 'none';
}

/**
 * Returns a lane for each cluster, with a cell for each day. Clusters without a good backup come first. `all` must have every backup
 * after the time `knownAfter`; earlier days may have more.
 */
export function lanes(
  clusters: readonly string[],
  all: readonly Backup[],
  now: number,
  days = 14,
  knownAfter = -Infinity,
): Lane[] {
  const starts = lastDays(now, days);
  // One pass over all of them: there may be ten thousand, and hundreds of clusters.
  const byDay = new Map<string, Backup[][]>(
    clusters.map((cluster) => [cluster, starts.map(() => [])]),
  );
  for (const b of all) {
    const at = parse(b.created_at) ?? 0;
    const day = starts.findLastIndex((start) => at >= start);
    if (day >= 0 && b.status !== 'deleting' && b.status !== 'expired')
      byDay.get(b.cluster)?.[day]?.push(b);
  }
  const unsorted = clusters.map((cluster): Lane => {
    const cells = starts.map((day, n): Cell => {
      const backups = byDay.get(cluster)?.[n] ?? [];
      const hasMore = day <= knownAfter;
      return { day, state: stateOf(backups, hasMore), backups, hasMore };
    });
    return { cluster, cells, good: cells.some((c) => c.state === 'good') };
  });
  return unsorted.toSorted(
    (a, b) => Number(a.good) - Number(b.good) || a.cluster.localeCompare(b.cluster),
  );
}

/** Describes a cell for its tooltip and for screen readers, such as "2 good, 1 failed". */
export function cellSentence(cell: Cell): string {
  if (cell.backups.length === 0) return cell.hasMore ? 'not loaded' : 'no backup';
  const good = cell.backups.filter(sound).length;
  const rest = new Map<string, number>();
  for (const b of cell.backups.filter((x) => !sound(x))) {
    const word =
      b.status === 'completed'
        ? lookOf('proof', b.proof).word.toLowerCase()
        : lookOf('backup', statusOf(b)).word.toLowerCase();
    rest.set(word, (rest.get(word) ?? 0) + 1);
  }
  return [
    ...(good > 0 ? [`${good} good`] : []),
    ...[...rest].map(([word, n]) => `${n} ${word}`),
    ...(cell.hasMore ? ['earlier backups not loaded'] : []),
  ].join(', ');
}

/** Says how many good backups of the cluster remain if `b` is deleted. `hasMore` means that `all` is not the complete list. */
export function whatIsLeft(b: Backup, all: readonly Backup[], hasMore = false): string {
  const others = all.filter((x) => x.id !== b.id && x.cluster === b.cluster && sound(x)).length;
  if (!sound(b)) return 'This backup failed, is incomplete or is suspicious.';
  if (hasMore && others === 0)
    return `This may be the last good backup of ${b.cluster}: not all backups could be checked.`;
  return others === 0
    ? `This is the last good backup of ${b.cluster}. If you delete it, the cluster cannot be restored.`
    : `${hasMore ? 'At least ' : ''}${count(others, 'other good backup')} of ${b.cluster} ${others === 1 ? 'remains' : 'remain'}.`;
}

/** The answer to a query: rows are lines, and a tab separates columns. */
export const rowsOf = (text: string): string[][] =>
  text === '' ? [] : text.split('\n').map((line) => line.split('\t'));

/** Splits the answer to a query into its rows and, for a command of the `SCAN` family that has more to list, the cursor of the next page. */
export function pageOf(query: string, text: string): { rows: string[][]; cursor?: string } {
  const rows = rowsOf(text);
  if (!/^\s*[hsz]?scan\s/i.test(query)) return { rows };
  const cursor = rows[0]?.[0];
  return { rows: rows.slice(1), cursor: cursor === '0' ? undefined : cursor };
}
