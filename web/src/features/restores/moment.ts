import type { Backup, PointInTime } from '~/api/schema';
import { restorable } from '~/features/backups';
import { inputValue, inWords, parse, type Clock } from '~/shared/lib/time';

/**
 * The period to which point-in-time recovery can restore, except for its gaps. Times are in ms since 1970; `from` and `to` are whole
 * seconds.
 */
export interface Window {
  from: number;
  to: number;
  gaps: readonly { from: number; to: number }[];
}

const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const HOUR = 60 * MINUTE;
const ceilSecond = (at: number) => Math.ceil(at / SECOND) * SECOND;
const floorSecond = (at: number) => Math.floor(at / SECOND) * SECOND;

/** Returns the window of a WAL archive, rounded inwards to whole seconds, or `undefined` if no second can be restored. */
export function windowOf(kept: PointInTime | null | undefined): Window | undefined {
  const [from, to] = [parse(kept?.from), parse(kept?.to)];
  if (!kept || from === undefined || to === undefined || ceilSecond(from) > floorSecond(to))
    return undefined;
  const gaps = kept.gaps.flatMap((g) => {
    const [start, end] = [parse(g.from), parse(g.to)];
    return start === undefined || end === undefined || end <= start
      ? []
      : [{ from: start, to: end }];
  });
  return { from: ceilSecond(from), to: floorSecond(to), gaps };
}

const gapAt = (w: Window, at: number) => w.gaps.find((g) => at > g.from && at < g.to);

/** Moves a time to a second that can be restored: into the window, and out of a gap to its start (`by` -1) or its end (1). */
export function settled(w: Window, at: number, by: -1 | 1 = -1): number {
  const inside = Math.min(w.to, Math.max(w.from, floorSecond(at)));
  const gap = gapAt(w, inside);
  return gap ? (by < 0 ? floorSecond(gap.from) : ceilSecond(gap.to)) : inside;
}

/** Returns the time of the nearest backup before (`by` -1) or after (1) a time, or else that end of the window. */
export function backupBeside(
  backups: readonly Backup[],
  w: Window,
  at: number,
  by: -1 | 1,
): number {
  const points = backups
    .filter(restorable)
    .map((b) => ceilSecond(parse(b.finished_at) ?? parse(b.created_at) ?? 0))
    .filter((p) => p >= w.from && p <= w.to && (by < 0 ? p < at : p > at))
    .toSorted((a, b) => a - b);
  const found = by < 0 ? points.at(-1) : points[0];
  return found ?? (by < 0 ? w.from : w.to);
}

/**
 * Returns the time after a key press on the time line, or `undefined` for other keys. Arrows move by a minute, with Shift by an hour. Page
 * Up and Page Down move from backup to backup.
 */
export function byKey(
  key: string,
  shift: boolean,
  at: number,
  w: Window,
  backups: readonly Backup[],
): number | undefined {
  const step = shift ? HOUR : MINUTE;
  switch (key) {
    case 'ArrowLeft':
    case 'ArrowDown':
      return settled(w, at - step, -1);
    case 'ArrowRight':
    case 'ArrowUp':
      return settled(w, at + step, 1);
    case 'PageUp':
      return settled(w, backupBeside(backups, w, at, -1), -1);
    case 'PageDown':
      return settled(w, backupBeside(backups, w, at, 1), 1);
    case 'Home':
      return w.from;
    case 'End':
      return w.to;
    default:
      return undefined;
  }
}

/** Returns why a time cannot be restored, or `undefined` if it can. */
export function momentFault(
  w: Window,
  at: number | undefined,
  now: number,
  clock: Clock = {},
): string | undefined {
  if (at === undefined) return 'Enter a date and a time, including seconds.';
  const say = (t: number) => inWords(t, now, clock);
  if (at < w.from)
    return `Point-in-time recovery starts at ${say(w.from)}. Choose a later time or a backup.`;
  if (at > w.to)
    return at > now ? 'This time is in the future.' : `The archive ends at ${say(w.to)}.`;
  const gap = gapAt(w, at);
  return gap ? `The archive has a gap from ${say(gap.from)} to ${say(gap.to)}.` : undefined;
}

/** Formats a time for URLs and requests: ISO 8601 in UTC, without zero milliseconds. */
export const written = (at: number): string => new Date(at).toISOString().replace('.000Z', 'Z');

export interface Scale {
  from: number;
  to: number;
  place: (at: number) => number;
}

/** Returns the time axis for a window, with 2 % of room at both ends. Its `place` maps a time to a position from 0 to 1. */
export function scaleOf(w: Window, now: number): Scale {
  const end = Math.max(now, w.to);
  const room = Math.max(end - w.from, MINUTE) * 0.02;
  const [from, to] = [w.from - room, end + room];
  return { from, to, place: (at) => Math.min(1, Math.max(0, (at - from) / (to - from))) };
}

/**
 * When daylight saving time ends, an hour of local time occurs twice. Returns the other moment with the same local time, if there is one.
 */
export function twin(at: number): number | undefined {
  const same = (other: number) => inputValue(other) === inputValue(at);
  return [at - HOUR, at + HOUR].find(same);
}
