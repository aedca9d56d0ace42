import type { Backup, Cluster, Restore, RestoreRequest } from '~/api/schema';
import { asOf, restorable } from '~/features/backups';
import { statusOf } from '~/shared/lib/failure';
import type { ServerText } from '~/shared/lib/messages';
import { nameWrong } from '~/shared/lib/name';
import { serverNow } from '~/shared/lib/now';
import { parse } from '~/shared/lib/time';
import type { RestoreSearch } from '~/search';
import { written, type Window } from './moment';

export type Where = 'new' | 'this' | 'other';

export type Method = 'beside' | 'delta' | 'delta_without_backup';

const methods: Record<Method, RestoreRequest> = { beside: {}, delta: { delta: true }, delta_without_backup: { delta: true, skip_safety_backup: true } };

/** A backup on the line, between 0 (left) and 1 (now). */
export interface Mark {
  backup: Backup;
  at: number;
  place: number;
}

export interface Line {
  from: number;
  to: number;
  marks: Mark[];
  /** Two days and more without anything: told as a gap, from and to. */
  gaps: { from: number; to: number }[];
}

const DAY = 86_400_000;
const HOUR = 3_600_000;

/** Backups on a line that ends now. It is as long as what is kept, and never shorter than an hour. */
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

/** What a backup's mark on a line is drawn as. */
export const looks = (b: Backup) =>
  b.status === 'completed' && b.proof !== 'none' ? ({ noun: 'proof', status: b.proof } as const) : ({ noun: 'backup', status: statusOf(b) } as const);

/** Left and right, oldest to newest, over what can be restored. */
export function neighbour(backups: readonly Backup[], id: string | undefined, by: -1 | 1): Backup | undefined {
  const able = backups.filter(restorable).toSorted((a, b) => Date.parse(a.created_at) - Date.parse(b.created_at));
  if (able.length === 0) return undefined;
  const at = able.findIndex((b) => b.id === id);
  return at < 0 ? able.at(-1) : able[Math.min(able.length - 1, Math.max(0, at + by))];
}

/** A safety backup has the data that a restore replaced, which was wrong as a rule: it is offered only if no other is good. */
export const newestGood = (backups: readonly Backup[]): Backup | undefined => {
  const able = backups.filter(restorable).toSorted((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at));
  const good = able.filter((b) => b.status === 'completed' && b.proof !== 'suspicious');
  return good.find((b) => b.kind !== 'pre_restore') ?? good[0] ?? able[0];
};

/** A cluster in such a state is restored to get it back, not to look at older data. */
export const isDown = (c: Pick<Cluster, 'status'>): boolean => c.status === 'failed' || c.status === 'unreachable';

/** For a cluster that is down: the end of its PITR window, into the cluster itself, unless something else was asked for. */
export function withNewestMoment(asked: RestoreSearch, window: Window | undefined, backups: readonly Backup[]): RestoreSearch {
  const newest = newestGood(backups);
  if (asked.restore !== 'newest' || asked.at || asked.to || !window || !newest) return asked;
  return window.to > (parse(asOf(newest)) ?? 0) ? { ...asked, at: written(window.to), to: 'this' } : asked;
}

export const isAboutNewerData = ({ actions = [] }: ServerText): boolean => actions.some((a) => a.kind === 'option_newer_time' || a.kind === 'restore_newer_backup');

/** `orders-db-restored`, or the first of its like that is free. */
export function freeName(cluster: string, taken: readonly string[]): string {
  const stem = `${cluster}-restored`.slice(0, 36).replace(/-$/, '');
  if (!taken.includes(stem)) return stem;
  for (let n = 2; ; n += 1) if (!taken.includes(`${stem}-${n}`)) return `${stem}-${n}`;
}

export function nameFault(name: string, taken: readonly string[], project: string): string | undefined {
  return nameWrong(name) ?? (taken.includes(name) ? `The name ${name} is taken in ${project}. Choose another.` : undefined);
}

/** It can be undone while the old data is kept, and that again while the newer data is. */
export const undoable = (r: Restore): boolean => (r.status === 'completed' || r.status === 'undone') && (parse(r.previous_data_until) ?? 0) > serverNow();

interface Choice {
  backup?: Backup;
  /** A moment in place of a backup. */
  until?: string;
  where: Where;
  name: string;
  /** Of a new cluster, 0 for none. Without it, as many as the backup has. */
  shards?: number;
  other: string;
  method?: Method;
  storage?: string;
  cluster: string;
}

/** What is asked of the server; nothing while something is missing. */
export function requestOf(c: Choice, fault?: string): RestoreRequest | undefined {
  if (!c.backup && !c.until) return undefined;
  // The server takes the backup that is nearest before a moment.
  const what = c.until ? { until: c.until, from_cluster: c.cluster } : { backup: c.backup?.id };
  const from = { ...what, ...(c.storage ? { storage: c.storage } : {}) };
  if (c.where === 'new') return fault ? undefined : { ...from, new: c.name, shards: c.shards };
  const to = c.where === 'this' ? c.cluster : c.other;
  return to ? { ...from, to, ...methods[c.method ?? 'beside'] } : undefined;
}
