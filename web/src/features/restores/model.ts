import type { Backup, Cluster, Restore, RestoreRequest } from '~/api/schema';
import { asOf, restorable } from '~/features/backups';
import { statusOf } from '~/shared/lib/failure';
import type { ServerText } from '~/shared/lib/messages';
import { nameWrong } from '~/shared/lib/name';
import { serverNow } from '~/shared/lib/now';
import { parse } from '~/shared/lib/time';
import type { RestoreSearch } from '~/search';
import { written, type Window } from './moment';

/** The target of a restore: a new cluster, the cluster of the backup, or another existing cluster. */
export type Where = 'new' | 'this' | 'other';

/** The answer to "What happened?": a wrong statement, the loss of the cluster's data, or nothing, as only a copy is wanted. */
export type Cause = 'mistake' | 'loss' | 'copy';

/**
 * How an existing cluster is restored. `beside` restores next to the current data and then switches over. `delta` overwrites only what
 * differs, with or without a safety backup first.
 */
export type Method = 'beside' | 'delta' | 'delta_without_backup';

const methods: Record<Method, RestoreRequest> = {
  beside: {},
  delta: { delta: true },
  delta_without_backup: { delta: true, skip_safety_backup: true },
};

/** A backup on the time line. `at` is its time in ms, and `place` its position from 0 (left) to 1 (now). */
export interface Mark {
  backup: Backup;
  at: number;
  place: number;
}

export interface Line {
  from: number;
  to: number;
  marks: Mark[];
  /** The periods of more than two days without a restorable backup. */
  gaps: { from: number; to: number }[];
}

const DAY = 86_400_000;
const HOUR = 3_600_000;

/** Places the kept backups on a time line that ends now and spans at least an hour. */
export function line(backups: readonly Backup[], now: number): Line {
  const dated = backups
    .map((backup) => ({ backup, at: parse(asOf(backup)) ?? now }))
    .filter(({ backup }) => backup.status !== 'expired' && backup.status !== 'deleting')
    .toSorted((a, b) => a.at - b.at);
  const first = dated[0]?.at ?? now - DAY;
  const span = Math.max(now - first, HOUR);
  // A little room at the left, so that the oldest does not stand on the edge.
  const from = now - span * 1.03;
  const place = (at: number) => Math.min(1, Math.max(0, (at - from) / (now - from)));
  const good = dated.filter(({ backup }) => restorable(backup));
  const gaps = good
    .map(({ at }, n) => ({ from: at, to: good[n + 1]?.at ?? now }))
    .filter((g) => g.to - g.from > 2 * DAY);
  return { from, to: now, marks: dated.map((d) => ({ ...d, place: place(d.at) })), gaps };
}

/** Returns the noun and the status that select the icon of a backup: its verification if it has one, or else its status. */
export const looks = (b: Backup) =>
  b.status === 'completed' && b.proof !== 'none'
    ? ({ noun: 'proof', status: b.proof } as const)
    : ({ noun: 'backup', status: statusOf(b) } as const);

/** Returns the next older (-1) or newer (1) restorable backup, stopping at either end. If `id` is not among them, it returns the newest. */
export function neighbour(
  backups: readonly Backup[],
  id: string | undefined,
  by: -1 | 1,
): Backup | undefined {
  const restorables = backups
    .filter(restorable)
    .toSorted((a, b) => Date.parse(a.created_at) - Date.parse(b.created_at));
  if (restorables.length === 0) return undefined;
  const at = restorables.findIndex((b) => b.id === id);
  return at < 0
    ? restorables.at(-1)
    : restorables[Math.min(restorables.length - 1, Math.max(0, at + by))];
}

/**
 * Returns the backup to preselect: the one with the ID `latest`. The server chooses that one, because only the server knows which backups
 * hold data that was replaced since. Without it, this returns the newest completed one that is not suspicious, or else any restorable one.
 */
export const newestGood = (
  backups: readonly Backup[],
  latest?: string | null,
): Backup | undefined => {
  const restorables = backups
    .filter(restorable)
    .toSorted((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at));
  const good = restorables.filter((b) => b.status === 'completed' && b.proof !== 'suspicious');
  return restorables.find((b) => b.id === latest) ?? good[0] ?? restorables[0];
};

/** Whether the cluster is down. Its user then wants it back with the newest data, not a look at older data. */
export const isDown = (c: Pick<Cluster, 'status'>): boolean =>
  c.status === 'failed' || c.status === 'unreachable';

/**
 * Returns the preselection for a cluster that is down: a restore into the cluster itself, to the end of its PITR window. `asked` stays
 * unchanged if the user has chosen something, or if the window does not end after the newest backup.
 */
export function withNewestMoment(
  asked: RestoreSearch,
  window: Window | undefined,
  backups: readonly Backup[],
  latest?: string | null,
): RestoreSearch {
  const newest = newestGood(backups, latest);
  if (asked.restore !== 'newest' || asked.at || asked.before || asked.to || !window || !newest)
    return asked;
  return window.to > (parse(asOf(newest)) ?? 0)
    ? { ...asked, at: written(window.to), to: 'this' }
    : asked;
}

/** Whether a warning of the plan points to a newer backup or a later time. */
export const isAboutNewerData = ({ actions = [] }: ServerText): boolean =>
  actions.some((a) => a.kind === 'option_newer_time' || a.kind === 'restore_newer_backup');

/** Returns a free name for the new cluster: `orders-db-restored`, or else that name with the first free number. */
export function freeName(cluster: string, taken: readonly string[]): string {
  const stem = `${cluster}-restored`.slice(0, 36).replace(/-$/, '');
  if (!taken.includes(stem)) return stem;
  for (let n = 2; ; n += 1) if (!taken.includes(`${stem}-${n}`)) return `${stem}-${n}`;
}

export function nameFault(
  name: string,
  taken: readonly string[],
  project: string,
): string | undefined {
  return (
    nameWrong(name) ??
    (taken.includes(name) ? `The name ${name} is taken in ${project}. Choose another.` : undefined)
  );
}

/** Whether a restore can be undone, or an undone one redone. Both work while the replaced data is kept. */
export const undoable = (r: Restore): boolean =>
  (r.status === 'completed' || r.status === 'undone') &&
  (parse(r.previous_data_until) ?? 0) > serverNow();

/** What the user has chosen in the restore dialog. */
interface Choice {
  backup?: Backup;
  /** A moment in place of a backup. */
  until?: string;
  where: Where;
  /** The name of the new cluster, if `where` is `new`. */
  name: string;
  /** The shards of the new cluster, 0 for none. Without it, the cluster gets as many as the backup has. */
  shards?: number;
  /** The name of the target cluster, if `where` is `other`. */
  other: string;
  method?: Method;
  storage?: string;
  /** The cluster whose backups are restored. */
  cluster: string;
}

/**
 * Builds the restore request, or returns `undefined` while the choice is incomplete. `fault` is the error in the new cluster's name, if
 * any.
 */
export function requestOf(c: Choice, fault?: string): RestoreRequest | undefined {
  if (!c.backup && !c.until) return undefined;
  // The server takes the backup that is nearest before a moment.
  const what = c.until ? { until: c.until, from_cluster: c.cluster } : { backup: c.backup?.id };
  const from = { ...what, ...(c.storage ? { storage: c.storage } : {}) };
  if (c.where === 'new') return fault ? undefined : { ...from, new: c.name, shards: c.shards };
  const to = c.where === 'this' ? c.cluster : c.other;
  return to ? { ...from, to, ...methods[c.method ?? 'beside'] } : undefined;
}
