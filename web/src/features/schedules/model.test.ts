import { expect, it } from 'vitest';
import type { Schedule } from '~/api/schema';
import {
  bodyOf,
  copiesTighter,
  draftOf,
  faults,
  flippedDays,
  grid,
  keptAtOnce,
  lineOf,
  retentionText,
  tighter,
  toggledDay,
  toggledHour,
  whenOf,
  whenText,
} from './model';

const DEFAULTS = { schedule_hour: 3, schedule_days: 7 };

const nightly = whenOf({ every_day: true, every_hour: false, days: [], hours: [3] } as never);
const busy = whenOf({
  every_day: false,
  every_hour: false,
  days: ['mon', 'wed'],
  hours: [3, 15],
} as never);

it('puts every run of the week into its hour', () => {
  const cells = grid({ ...busy, between: ['15:30'] });
  expect([cells.length, cells[0]?.[3], cells[1]?.[3], cells[2]?.[15]]).toEqual([7, 1, 0, 2]);
  expect(
    grid(nightly)
      .flat()
      .filter((n) => n > 0),
  ).toHaveLength(7);
});

it('knows times between the hours', () => {
  const when = whenOf({
    every_day: true,
    every_hour: false,
    days: [],
    hours: [15],
    times: ['03:30', '15:00'],
  } as never);
  expect([whenText(when), keptAtOnce(when, 7, undefined)]).toEqual([
    'every day at 03:30, 15:00',
    14,
  ]);
  expect(grid(when)[0]?.[3]).toBe(1);
  const draft = { ...draftOf(undefined, 'UTC', ['local'], DEFAULTS), hours: [], between: ['3:30'] };
  expect([bodyOf(draft).times, faults({ ...draft, name: 'odd' }, [])]).toEqual([['3:30'], {}]);
});

it('asks for no days where generations are kept', () => {
  const draft = { ...draftOf(undefined, 'UTC', ['local'], DEFAULTS), name: 'old', keepDays: '' };
  expect(faults(draft, []).retention).toBeDefined();
  expect(faults(draft, [], { retention: { gfs: { daily: 7 } } } as never)).toEqual({});
});

it('keeps days and hours in their order', () => {
  expect(toggledDay({ days: ['wed'], hours: [] }, 'mon').days).toEqual(['mon', 'wed']);
  expect(toggledDay({ days: ['mon', 'wed'], hours: [] }, 'mon').days).toEqual(['wed']);
  expect(toggledHour({ days: [], hours: [15] }, 3).hours).toEqual([3, 15]);
  expect(flippedDays({ days: ['mon'], hours: [] }).days).toHaveLength(7);
  expect(flippedDays(flippedDays({ days: [], hours: [] })).days).toEqual([]);
});

it('says when and how long in words', () => {
  expect(whenText(nightly)).toBe('every day at 03:00');
  expect(whenText(busy)).toBe('Mon, Wed at 03:00, 15:00');
  expect(
    whenText(whenOf({ every_day: true, every_hour: true, days: [], hours: [] } as never)),
  ).toBe('every day, every hour');
  expect(retentionText({ days: 7 })).toBe('keep 7 days');
  expect(retentionText({ days: 1, keep_last: 3 })).toBe('keep 1 day or the newest 3 backups');
  expect(retentionText({ gfs: { daily: 7, weekly: 4 } })).toBe('keep 7 daily, 4 weekly');
  expect(retentionText({ max_bytes: 50_000_000_000 })).toBe('keep the newest 50 GB');
  expect(retentionText({})).toBe('keep until deleted');
});

it('counts how many are kept at once', () => {
  expect(keptAtOnce(nightly, 7, undefined)).toBe(7);
  expect(keptAtOnce(busy, 14, 3)).toBe(8);
  expect(keptAtOnce(nightly, undefined, 5)).toBe(5);
});

it('knows a tighter retention', () => {
  expect(tighter({ days: 14 }, 7, undefined)).toBe(true);
  expect(tighter({ days: 14 }, 30, undefined)).toBe(false);
  expect(tighter({ days: 7, keep_last: 5 }, 7, undefined)).toBe(true);
});

it('finds each fault under its field', () => {
  const empty = { ...draftOf(undefined, 'UTC', [], DEFAULTS), days: [], hours: [], keepDays: '' };
  expect(Object.keys(faults(empty, [])).toSorted()).toEqual(['days', 'hours', 'name', 'retention']);
  const good = { ...draftOf(undefined, 'Europe/Berlin', ['local'], DEFAULTS), name: 'nightly' };
  expect(faults(good, [])).toEqual({});
  expect(faults(good, ['nightly']).name).toContain('already');
});

it('begins a new schedule with the storages of its cluster, and names only others', () => {
  const usual = ['local', 'far'];
  const draft = draftOf(undefined, 'UTC', usual, DEFAULTS);
  expect(draft.storages).toEqual(usual);
  expect(bodyOf(draft, undefined, usual)).not.toHaveProperty('storages');
  expect(bodyOf({ ...draft, storages: ['far'] }, undefined, usual).storages).toEqual(['far']);
  expect(bodyOf(draft, { storages: ['local'], retention: {} } as Schedule, usual).storages).toEqual(
    usual,
  );
});

it('sends what the form says, and keeps generations it does not show', () => {
  const before = {
    name: 'x',
    every_day: true,
    every_hour: false,
    days: [],
    hours: [3],
    time_zone: 'UTC',
    storages: ['local'],
    overlap: 'skip',
    retention: { days: 7, gfs: { weekly: 4 } },
  } as unknown as Schedule;
  const draft = { ...draftOf(before, 'UTC', [], DEFAULTS), keepDays: 14 };
  expect(bodyOf(draft, before)).toEqual({
    name: 'x',
    every_day: true,
    times: ['03:00'],
    time_zone: 'UTC',
    retention: { gfs: { weekly: 4 }, max_bytes: undefined, days: 14 },
    storages: ['local'],
    copy_retention: {},
    overlap: 'skip',
  });
});

const spread = {
  name: 'x',
  every_day: true,
  every_hour: false,
  days: [],
  hours: [3],
  time_zone: 'UTC',
  storages: ['local', 'far'],
  copy_retention: { local: 7 },
  overlap: 'queue',
  retention: { days: 90 },
} as unknown as Schedule;

it('keeps copies for a shorter time, and what waits waiting', () => {
  const draft = draftOf(spread, 'UTC', [], DEFAULTS);
  expect(bodyOf(draft, spread)).toMatchObject({
    storages: ['local', 'far'],
    copy_retention: { local: 7 },
    overlap: 'queue',
  });
  expect(bodyOf({ ...draft, copyDays: { local: '' } }, spread).copy_retention).toEqual({});
  expect(bodyOf({ ...draft, storages: ['local'] }, spread).copy_retention).toEqual({});
  expect(lineOf(spread, 'UTC')).toBe('Every day at 03:00, kept 90 days (local for 7 days, far)');
  expect(
    lineOf({ ...spread, copy_retention: {}, retention: { keep_last: 3 } } as never, 'Asia/Tokyo'),
  ).toBe('Every day at 03:00 (UTC), keeps the newest 3 backups (local, far)');
});

it('leaves the rules for copies to the server, but drops no text', () => {
  const draft = draftOf(spread, 'UTC', [], DEFAULTS);
  expect(faults({ ...draft, copyDays: { local: 120, far: 30 } }, []).copies).toBeUndefined();
  expect(faults({ ...draft, copyDays: { local: 'soon' } }, []).copies).toBeDefined();
});

it('lets the server choose the storages of a new schedule only', () => {
  const draft = draftOf(undefined, 'UTC', [], DEFAULTS);
  expect(bodyOf(draft)).not.toHaveProperty('storages');
  expect(faults(draft, [], spread).storages).toBeDefined();
});

it('knows where copies go sooner than before', () => {
  const draft = draftOf(spread, 'UTC', [], DEFAULTS);
  expect([
    copiesTighter(spread, draft),
    copiesTighter(spread, { ...draft, copyDays: { local: 3 } }),
    copiesTighter(spread, { ...draft, storages: ['local'] }),
  ]).toEqual([false, true, false]);
});
