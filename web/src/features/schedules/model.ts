import { wordOf, type EnumTable } from '~/api/enums';
import type {
  Defaults,
  Gfs,
  Overlap,
  Retention,
  Schedule,
  SetSchedule,
  Weekday,
} from '~/api/schema';
import {
  copyBodyOf,
  hasUnreadableDays,
  placesText,
  shortened,
  type DaysOf,
} from '~/features/copies';
import { bytes, count } from '~/shared/lib/bytes';
import { nameWrong } from '~/shared/lib/name';
import { storagesUnlessDefault } from '~/shared/lib/storageList';

/** The owner of a schedule: a cluster or a group. `kind` is its segment in API paths. */
export interface Of {
  kind: 'clusters' | 'groups';
  id: string;
  name: string;
}

export const weekdays: readonly Weekday[] = ['mon', 'tue', 'wed', 'thu', 'fri', 'sat', 'sun'];

const names: EnumTable<Weekday, string> = {
  mon: 'Monday',
  tue: 'Tuesday',
  wed: 'Wednesday',
  thu: 'Thursday',
  fri: 'Friday',
  sat: 'Saturday',
  sun: 'Sunday',
};

export const dayShort = (day: Weekday): string => wordOf(names, day).slice(0, 3);
export const hourText = (hour: number): string => `${String(hour).padStart(2, '0')}:00`;

/** The days and the times of day at which a schedule runs. */
export interface When {
  days: readonly Weekday[];
  hours: readonly number[];
  /** The times that are not full hours, such as `03:30`. In a form, they are the text as it is being typed. */
  between?: readonly string[];
}

const allHours = Array.from({ length: 24 }, (_, n) => n);

export function whenOf(
  s: Pick<Schedule, 'days' | 'hours' | 'times' | 'every_day' | 'every_hour'>,
): When {
  const between = (s.times ?? []).filter((time) => !time.endsWith(':00'));
  return {
    days: s.every_day ? weekdays : s.days,
    hours: s.every_hour ? allHours : s.hours,
    between,
  };
}

/** Returns the distinct times of day in minutes since midnight. Times that are not completely typed are left out. */
function minutesOf({ hours, between = [] }: When): number[] {
  const typed = between.flatMap((time) => {
    const [, hour, minute] = /^(\d{1,2}):(\d\d)$/.exec(time) ?? [];
    return hour === undefined ? [] : [Number(hour) * 60 + Number(minute)];
  });
  return [...new Set([...hours.map((hour) => hour * 60), ...typed])];
}

/** How many runs begin in each hour of the week: 7 rows of 24. */
export function grid(when: When): number[][] {
  const inHour = allHours.map(
    (hour) => minutesOf(when).filter((minute) => Math.floor(minute / 60) === hour).length,
  );
  return weekdays.map((day) => (when.days.includes(day) ? inHour : allHours.map(() => 0)));
}

/** Adds `item` to `list` or removes it, and returns the result in the order of `order`. */
export function toggled<T>(list: readonly T[], item: T, order: readonly T[]): T[] {
  const has = list.includes(item);
  return order.filter((x) => (x === item ? !has : list.includes(x)));
}

export const toggledDay = (w: When, day: Weekday): When => ({
  ...w,
  days: toggled(w.days, day, weekdays),
});
export const toggledHour = (w: When, hour: number): When => ({
  ...w,
  hours: toggled(w.hours, hour, allHours),
});

/** Selects all days, or none if all are selected. `flippedHours` does the same for the hours. */
export const flippedDays = (w: When): When => ({
  ...w,
  days: w.days.length === 7 ? [] : [...weekdays],
});
export const flippedHours = (w: When): When => ({
  ...w,
  hours: w.hours.length === 24 ? [] : allHours,
});

/** "every day at 03:00", "Mon, Wed at 03:00, 15:00", "every day, every hour". */
export function whenText({ days, hours, between = [] }: When): string {
  const on = days.length === 7 ? 'every day' : days.map(dayShort).join(', ');
  const times = [...hours.map(hourText), ...between].toSorted();
  const at =
    hours.length === 24 && between.length === 0
      ? ', every hour'
      : times.length > 6
        ? `, ${times.length} times a day`
        : ` at ${times.join(', ')}`;
  return `${on}${at}`;
}

/** A retention whose unused rules may be absent. `gfs` keeps generations: so many hourly, daily, weekly, monthly and yearly backups. */
export interface Keep {
  days?: number | null;
  keep_last?: number | null;
  gfs?: Partial<Gfs> | null;
  max_bytes?: number | null;
}

/** "keep 7 days", "keep the newest 10 backups", "keep 14 days or the newest 3 backups". */
export function retentionText(r: Keep): string {
  const parts: string[] = [];
  if (r.days) parts.push(count(r.days, 'day'));
  if (r.keep_last) parts.push(`the newest ${count(r.keep_last, 'backup')}`);
  if (r.gfs) {
    const g = r.gfs;
    const generations = (
      [
        ['hourly', g.hourly],
        ['daily', g.daily],
        ['weekly', g.weekly],
        ['monthly', g.monthly],
        ['yearly', g.yearly],
      ] as const
    ).filter(([, n]) => n);
    if (generations.length > 0)
      parts.push(generations.map(([name, n]) => `${n} ${name}`).join(', '));
  }
  if (r.max_bytes) parts.push(`the newest ${bytes(r.max_bytes)}`);
  return parts.length > 0 ? `keep ${parts.join(' or ')}` : 'keep until deleted';
}

/**
 * Describes a schedule in one line, such as "Every day at 03:00, kept 7 days (local)". Its time zone is named if it differs from the
 * reader's `zone`.
 */
export function lineOf(s: Schedule, zone: string): string {
  const when = whenText(whenOf(s)).replace(/^e/, 'E');
  // Rewords `retentionText`: a plain number of days reads "kept 7 days", and anything else "keeps …".
  const [, days = '', keep = ''] =
    /^keep (?:(\d+ days?)$|(.*))/.exec(retentionText(s.retention)) ?? [];
  const kept = days ? `kept ${days}` : `keeps ${keep}`;
  return `${when}${s.time_zone === zone ? '' : ` (${s.time_zone})`}, ${kept} (${placesText(s.storages, s.copy_retention)})${s.stop_nodes ? ', stops the nodes' : ''}`;
}

/** Estimates how many backups exist at a time with this retention. Returns `undefined` if neither rule is set. */
export function keptAtOnce(
  when: When,
  days: number | undefined,
  keepLast: number | undefined,
): number | undefined {
  const week = when.days.length * minutesOf(when).length;
  const byDays = days === undefined ? undefined : Math.round((week * days) / 7);
  if (byDays === undefined) return keepLast;
  return Math.max(byDays, keepLast ?? 0);
}

/** Whether the draft keeps the copies in some storage for fewer days than the saved schedule. */
export const copiesTighter = (before: Schedule, d: Draft): boolean =>
  shortened(
    before.storages.filter((s) => d.storages.includes(s)),
    before.copy_retention,
    copyBodyOf({ places: d.storages, days: d.copyDays }),
  );

/** Whether the new retention lowers or removes the number of days or the number of backups to keep. */
export function tighter(
  before: Keep,
  days: number | undefined,
  keepLast: number | undefined,
): boolean {
  const fewer = (was: number | null | undefined, is: number | undefined) =>
    was !== null && was !== undefined && (is === undefined || is < was);
  return fewer(before.days, days) || fewer(before.keep_last, keepLast);
}

/** The form of the schedule dialog. */
export interface Draft extends When {
  name: string;
  timeZone: string;
  keepDays: number | string;
  keepLast: number | string;
  storages: string[];
  /** The days by storage, for copies that are kept for a shorter time than their backup. */
  copyDays: DaysOf;
  overlap: Overlap;
  stopNodes?: boolean;
}

/** A new schedule begins with the `usual` storages, which are those of its cluster. A group has none. */
export function draftOf(
  s: Schedule | undefined,
  zone: string,
  usual: readonly string[],
  defaults: Pick<Defaults, 'schedule_hour' | 'schedule_days'>,
): Draft {
  if (!s)
    return {
      name: '',
      days: [...weekdays],
      hours: [defaults.schedule_hour],
      timeZone: zone,
      keepDays: defaults.schedule_days,
      keepLast: '',
      storages: [...usual],
      copyDays: {},
      overlap: 'skip',
    };
  return {
    ...whenOf(s),
    name: s.name,
    timeZone: s.time_zone,
    keepDays: s.retention.days ?? '',
    keepLast: s.retention.keep_last ?? '',
    storages: s.storages,
    copyDays: s.copy_retention ?? {},
    overlap: s.overlap,
    ...(s.stop_nodes ? { stopNodes: true } : {}),
  };
}

/** Returns the value of a field if it is a positive integer. */
const positiveInteger = (v: number | string): number | undefined =>
  typeof v === 'number' && Number.isInteger(v) && v > 0 ? v : undefined;

/** Returns the retention rules that the form has no fields for: generations and a size limit. Saving keeps them unchanged. */
const rulesOutsideForm = (before: Schedule | undefined): Partial<Retention> =>
  before?.retention.gfs || before?.retention.max_bytes
    ? { gfs: before.retention.gfs, max_bytes: before.retention.max_bytes }
    : {};

export const hasOtherRules = (before: Schedule | undefined): boolean =>
  Object.keys(rulesOutsideForm(before)).length > 0;

/** Validates the form and returns an error for each invalid field. `taken` are the names in use, and `before` is the saved schedule. */
export function faults(
  d: Draft,
  taken: readonly string[],
  before?: Schedule,
): Partial<
  Record<'name' | 'days' | 'hours' | 'timeZone' | 'retention' | 'storages' | 'copies', string>
> {
  const out: ReturnType<typeof faults> = {};
  const wrong = nameWrong(d.name);
  if (wrong) out.name = wrong;
  else if (taken.includes(d.name)) out.name = `A schedule named ${d.name} already exists.`;
  if (d.days.length === 0) out.days = 'Choose at least one day.';
  if (d.hours.length === 0 && !d.between?.length) out.hours = 'Choose at least one time of day.';
  if (d.timeZone === '') out.timeZone = 'Choose a time zone.';
  if (typeof d.keepDays === 'string' && d.keepDays !== '')
    out.retention = 'Enter a number of days, such as 14 or 2w.';
  else if (
    positiveInteger(d.keepDays) === undefined &&
    positiveInteger(d.keepLast) === undefined &&
    !hasOtherRules(before)
  )
    out.retention = 'Enter the number of days or the number of backups to keep.';
  // A new schedule may leave the storages to the server.
  if (before && d.storages.length === 0) out.storages = 'Choose at least one storage.';
  if (hasUnreadableDays({ places: d.storages, days: d.copyDays }))
    out.copies = 'Enter a valid number of days for each storage, or leave its field empty.';
  return out;
}

/** Builds the request. `before` is the saved schedule, if any. A new schedule names no storages if it has the `usual` ones. */
export function bodyOf(d: Draft, before?: Schedule, usual: readonly string[] = []): SetSchedule {
  const days = positiveInteger(d.keepDays);
  const keepLast = positiveInteger(d.keepLast);
  return {
    name: d.name,
    ...(d.days.length === 7 ? { every_day: true } : { days: [...d.days] }),
    ...(d.hours.length === 24 && !d.between?.length
      ? { every_hour: true }
      : { times: [...d.hours.map(hourText), ...(d.between ?? [])] }),
    time_zone: d.timeZone,
    retention: {
      ...rulesOutsideForm(before),
      ...(days ? { days } : {}),
      ...(keepLast ? { keep_last: keepLast } : {}),
    } as Retention,
    ...(before ? { storages: d.storages } : storagesUnlessDefault(d.storages, usual)),
    copy_retention: copyBodyOf({ places: d.storages, days: d.copyDays }),
    overlap: d.overlap,
    ...(d.stopNodes === undefined ? {} : { stop_nodes: d.stopNodes }),
  };
}
