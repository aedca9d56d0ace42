import { count } from '~/shared/lib/bytes';

/**
 * How many days the copy of a backup is kept, by the name of its storage. An empty or absent entry means as long as the backup. Any other
 * string is input that is not a number.
 */
export type DaysOf = Readonly<Record<string, number | string>>;

const MAX_DAYS = 36_500;

/** Returns the days of a storage, or `''`. Only own properties count, because a user can name a storage `constructor`. */
export const daysIn = (days: DaysOf | null | undefined, storage: string): number | string =>
  days && Object.hasOwn(days, storage) ? (days[storage] ?? '') : '';

/** The retention of copies that a form asks for. */
export interface Wish {
  /** The names of the chosen storages. */
  places: readonly string[];
  days: DaysOf;
  /** The snapshot storages. They are on the disk of the databases, so they must not hold the only copy. */
  snapshots?: readonly string[];
  /** How many days the backup is kept. Absent if its retention is not a number of days alone. */
  most?: number;
}

export interface CopyFaults {
  /** The error of each field, by storage. */
  of: Readonly<Record<string, string>>;
  /** The error of the combination of all fields. */
  rule?: string;
}

/**
 * Applies the server's rules: no copy is kept longer than its backup, and at least one storage that is not for snapshots keeps its copy as
 * long as the backup. With a single storage the days are ignored.
 */
export function copyFaults({ places, days, snapshots = [], most }: Wish): CopyFaults {
  const of: Record<string, string> = {};
  if (places.length < 2) return { of };
  const entered = places
    .map((storage) => ({ storage, typed: daysIn(days, storage) }))
    .filter(({ typed }) => typed !== '');
  for (const { storage, typed } of entered) {
    if (typeof typed !== 'number' || !Number.isInteger(typed) || typed < 1 || typed > MAX_DAYS)
      of[storage] = `Use 1 to ${MAX_DAYS} days, or leave it empty.`;
    else if (most !== undefined && typed > most)
      of[storage] = `The backup is kept for ${count(most, 'day')}. A copy cannot be kept longer.`;
  }
  const shorter = entered.filter(({ typed }) => typed !== most).map(({ storage }) => storage);
  const hasFullCopy = places.some((s) => !snapshots.includes(s) && !shorter.includes(s));
  if (shorter.length === 0 || hasFullCopy) return { of };
  const which = places.some((s) => snapshots.includes(s)) ? ' that is not for snapshots' : '';
  return {
    of,
    rule: `At least one storage${which} must keep its copies as long as the backup: leave its field empty.`,
  };
}

export const hasFaults = (f: CopyFaults): boolean =>
  f.rule !== undefined || Object.keys(f.of).length > 0;

/** Returns `copy_retention` for a request: the days of the chosen storages, or nothing if only one storage is chosen. */
export function bodyOf({ places, days }: Pick<Wish, 'places' | 'days'>): Record<string, number> {
  if (places.length < 2) return {};
  return Object.fromEntries(
    places
      .map((s) => [s, daysIn(days, s)] as const)
      .filter((e): e is [string, number] => typeof e[1] === 'number'),
  );
}

/** Lists storages with the days of their copies, such as "local for 7 days, offsite". */
export function placesText(places: readonly string[], days: DaysOf | null | undefined): string {
  return places
    .map((s) => {
      const n = daysIn(days, s);
      return typeof n === 'number' ? `${s} for ${count(n, 'day')}` : s;
    })
    .join(', ');
}

/** Whether any of the storages keeps its copies for fewer days in `is` than in `was`. */
export function shortened(
  places: readonly string[],
  was: DaysOf | null | undefined,
  is: DaysOf,
): boolean {
  return places.some((s) => {
    const [before, now] = [daysIn(was, s), daysIn(is, s)];
    return typeof now === 'number' && (typeof before !== 'number' || now < before);
  });
}
