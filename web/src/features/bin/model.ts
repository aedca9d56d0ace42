import type { Backup, Cluster } from '~/api/schema';
import { parse } from '~/shared/lib/time';
import type { Tone } from '~/shared/lib/statuses';

const HOUR = 3_600_000;

/**
 * Says when a cluster in the recycle bin is deleted permanently: in days, or in hours during the last two days. The number is rounded to
 * the nearest, so a minute less than 15 days shows as 15 days. The tone gets more urgent as the time runs out.
 */
export function goneIn(
  until: string | null | undefined,
  now: number,
): { text: string; tone: Tone } {
  const at = parse(until);
  if (at === undefined) return { text: 'Kept until deleted manually', tone: 'idle' };
  const left = at - now;
  if (left <= 0) return { text: 'at any moment', tone: 'bad' };
  if (left < HOUR) return { text: 'in less than an hour', tone: 'bad' };
  const hours = Math.round(left / HOUR);
  if (left < 48 * HOUR)
    return { text: `in ${hours} ${hours === 1 ? 'hour' : 'hours'}`, tone: 'warn' };
  return { text: `in ${Math.round(hours / 24)} days`, tone: 'idle' };
}

/** Returns the clusters in the recycle bin, ordered by when they expire. Those without an expiry come last, as '9' sorts after any date. */
export const inBin = (clusters: readonly Cluster[]): Cluster[] =>
  clusters
    .filter((c) => c.in_recycle_bin)
    .toSorted((a, b) => (a.deleted_until ?? '9').localeCompare(b.deleted_until ?? '9'));

export const backupsOf = (c: Cluster, all: readonly Backup[]): Backup[] =>
  all.filter((b) => b.cluster_id === c.id && (b.status === 'completed' || b.status === 'partial'));
