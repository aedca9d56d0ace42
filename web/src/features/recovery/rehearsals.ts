import type { EnumTable } from '~/api/enums';
import type { Check, Rehearsal, RehearsalResult, Rehearsals } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import type { Tone } from '~/shared/lib/statuses';

export const RESULT_TONES: EnumTable<RehearsalResult, Tone> = {
  passed: 'good',
  failed: 'bad',
  skipped: 'idle',
};

export function intervalText(days: number | null | undefined): string {
  if (!days) return 'Off';
  return days === 1 ? 'Daily' : days === 7 ? 'Weekly' : `Every ${days} days`;
}

/** The usual intervals in days, and the stored one. 0 is off. */
export const intervals = (stored: Rehearsals['every_days']): number[] =>
  [...new Set([0, 1, 7, 30, stored ?? 0])].toSorted((a, b) => a - b);

/** When the reader's clock next shows this full hour. */
export function nextAtHour(hour: number, now: number): Date {
  const at = new Date(now);
  if (at.getHours() >= hour) at.setDate(at.getDate() + 1);
  at.setHours(hour, 0, 0, 0);
  return at;
}

/** "2 clusters passed, 1 failed". */
export function tallyText({ clusters }: Pick<Rehearsal, 'clusters'>): string {
  const parts = [...new Set(['passed', 'failed', 'skipped', ...clusters.map((c) => c.result)])]
    .map((result) => ({ result, n: clusters.filter((c) => c.result === result).length }))
    .filter(({ n }) => n > 0);
  return (
    parts.map(({ result, n }, i) => `${i === 0 ? count(n, 'cluster') : n} ${result}`).join(', ') ||
    'No clusters'
  );
}

/** An optional check that did not pass was not made, which is no failure. */
export function checkLook({ ok, optional }: Check): { tone: Tone; word: string } {
  if (ok) return { tone: 'good', word: 'passed' };
  return optional ? { tone: 'idle', word: 'not made' } : { tone: 'bad', word: 'failed' };
}
