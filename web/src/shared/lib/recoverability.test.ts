import { expect, it } from 'vitest';
import { recoverability, type Facts } from './recoverability';

const clock = { timeZone: 'Europe/Berlin' };
const now = Date.parse('2026-11-20T13:21:00Z');
const good: Facts = {
  to: '2026-11-20T02:14:00Z',
  copies: 2,
  copies_verified: 2,
  last_drill_at: '2026-11-18T09:00:00Z',
  last_drill_seconds: 41,
  sentence: '',
};
const said = (facts: Partial<Facts>, context = {}) =>
  recoverability({ ...good, ...facts }, now, context, clock);

it('is good only when all of it is', () => {
  expect(said({})).toEqual({
    tone: 'good',
    text: 'The latest restore point is 03:14 today. 2 of 2 copies verified; restore tested in 41 s.',
  });
});

it('warns of a copy that is missing, a restore test that never was or was long ago', () => {
  expect(said({ copies_verified: 1 })).toMatchObject({
    tone: 'warn',
    text: 'The latest restore point is 03:14 today. 1 of 2 copies verified.',
  });
  expect(
    said({ copies: 1, copies_verified: 1, last_drill_at: null, last_drill_seconds: null }),
  ).toMatchObject({
    tone: 'warn',
    way: 'drill',
    text: 'The latest restore point is 03:14 today. Backup verified; restore not tested yet.',
  });
  expect(said({ last_drill_at: '2026-11-01T09:00:00Z' })).toMatchObject({
    tone: 'warn',
    way: 'drill',
  });
});

it('asks for a backup of a staging copy only if one has failed', () => {
  expect(said({ to: null }, { isStagingCopy: true })).toEqual({
    tone: 'idle',
    text: expect.stringContaining('staging copy has no backup'),
  });
  expect(
    said({ to: null }, { isStagingCopy: true, alerts: [{ kind: 'backup_failed', sentence: '' }] }),
  ).toMatchObject({ tone: 'bad', way: 'back_up' });
});

it('offers a new cluster its first backup, and is bad when one is late or has failed', () => {
  expect(said({ to: null })).toEqual({ tone: 'idle', text: 'No backup yet.', way: 'back_up' });
  expect(said({ to: null }, { alerts: [{ kind: 'backup_failed', sentence: '' }] })).toMatchObject({
    tone: 'bad',
    way: 'back_up',
  });
  expect(said({ to: null }, { deleted: true })).toEqual({
    tone: 'bad',
    text: 'No good backup is left.',
  });
  const late = said({}, { alerts: [{ kind: 'backup_overdue', sentence: 'No backup since Tue.' }] });
  expect(late).toMatchObject({
    tone: 'bad',
    text: 'The latest restore point is still 03:14 today: no backup since Tue.',
  });
});

it('says from when it is while nothing is heard', () => {
  const heard = said({}, { unreachable: true, heardAt: now - 180_000 });
  expect(heard).toMatchObject({
    tone: 'unknown',
    text: 'The latest restore point is 03:14 today. Mainstay has not reached the cluster for 3 min.',
  });
});
