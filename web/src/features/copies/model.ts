import { count } from '~/shared/lib/bytes';

/**
 * How many days the copy of a backup is kept, by the name of its storage. An empty or absent entry means as long as the backup. Any other
 * string is input that is not a number.
 */
export type DaysOf = Readonly<Record<string, number | string>>;

/** Returns the days of a storage, or `''`. Only own properties count, because a user can name a storage `constructor`. */
export const daysIn = (days: DaysOf | null | undefined, storage: string): number | string =>
  days && Object.hasOwn(days, storage) ? (days[storage] ?? '') : '';

/** The retention of copies that a form asks for. */
export interface Wish {
  /** The names of the chosen storages. */
  places: readonly string[];
  days: DaysOf;
}

/** Whether the field of a storage holds text that a request cannot carry. The server judges the numbers. */
export function isUnreadable(days: DaysOf, storage: string): boolean {
  const typed = daysIn(days, storage);
  return typed !== '' && !Number.isSafeInteger(typed);
}

/** With a single storage the days are ignored. */
export const hasUnreadableDays = ({ places, days }: Wish): boolean =>
  places.length > 1 && places.some((storage) => isUnreadable(days, storage));

/** Returns `copy_retention` for a request: the days of the chosen storages, or nothing if only one storage is chosen. */
export function bodyOf({ places, days }: Wish): Record<string, number> {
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
