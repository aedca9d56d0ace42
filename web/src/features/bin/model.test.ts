import { expect, it } from 'vitest';
import { backupsOf, goneIn, inBin } from './model';

const now = Date.parse('2026-11-20T12:00:00Z');

it('counts down in days, then in hours, then says it loud', () => {
  expect(goneIn('2026-12-05T12:30:00Z', now)).toEqual({ text: 'in 15 days', tone: 'idle' });
  // A minute after the dialog that deleted it said 15 days.
  expect(goneIn('2026-12-05T11:59:00Z', now).text).toBe('in 15 days');
  expect(goneIn('2026-12-04T12:10:00Z', now).text).toBe('in 14 days');
  expect(goneIn('2026-11-22T11:20:00Z', now)).toEqual({ text: 'in 47 hours', tone: 'warn' });
  expect(goneIn('2026-11-20T13:00:00Z', now)).toEqual({ text: 'in 1 hour', tone: 'warn' });
  expect(goneIn('2026-11-20T12:30:00Z', now).tone).toBe('bad');
  expect(goneIn('2026-11-20T11:00:00Z', now).text).toBe('at any moment');
  expect(goneIn(null, now).tone).toBe('idle');
});

it('does not count the backups of a namesake', () => {
  const all = ['cl_1', 'cl_2'].map((id) => ({
    cluster: 'shop',
    cluster_id: id,
    status: 'completed',
  }));
  expect(backupsOf({ id: 'cl_2', name: 'shop' } as never, all as never)).toEqual([all[1]]);
});

it('holds deleted clusters alone, the first to go first', () => {
  const all = [
    { name: 'a', status: 'deleted', in_recycle_bin: true, deleted_until: '2026-12-05T00:00:00Z' },
    { name: 'purged', status: 'deleted' },
    { name: 'b', status: 'running' },
    { name: 'c', status: 'deleted', in_recycle_bin: true, deleted_until: '2026-11-21T00:00:00Z' },
  ];
  expect(inBin(all as never).map((c) => c.name)).toEqual(['c', 'a']);
});
