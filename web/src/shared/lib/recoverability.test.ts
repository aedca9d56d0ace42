import { expect, it } from 'vitest';
import type { Alert, Cluster } from '~/api/schema';
import { describeRecovery, type Context } from './recoverability';

type Summary = Cluster['recoverability'];

const now = Date.parse('2026-11-20T13:21:00Z');
const good: Summary = {
  state: 'good',
  to: '2026-11-20T02:14:00Z',
  copies: 2,
  copies_verified: 2,
  last_drill_at: '2026-11-18T09:00:00Z',
  last_drill_seconds: 41,
  sentence: '',
};
const describe = (change: Partial<Summary>, context: Context = {}) =>
  describeRecovery({ ...good, ...change }, now, context, { timeZone: 'Europe/Berlin' });

it('is good only if the server says so', () => {
  expect(describe({})).toEqual({
    tone: 'good',
    text: 'The latest restore point is 03:14 today. 2 of 2 copies verified; restore tested in 41 s.',
  });
  expect(describe({ state: 'test_outdated' })).toMatchObject({
    tone: 'warn',
    next: 'test_restore',
  });
  expect(describe({ state: 'later' as never }).tone).toBe('unknown');
});

it('counts the verified copies', () => {
  expect(describe({ state: 'unverified', copies_verified: 1 })).toEqual({
    tone: 'warn',
    text: 'The latest restore point is 03:14 today. 1 of 2 copies verified.',
  });
  expect(describe({ state: 'untested', copies: 1, copies_verified: 1 }).text).toBe(
    'The latest restore point is 03:14 today. Backup verified; restore not tested yet.',
  );
});

it('offers a backup, except for a staging copy or a deleted cluster', () => {
  expect(describe({ state: 'no_backup_yet', to: null }).next).toBe('back_up');
  expect(describe({ state: 'no_good_backup', to: null }).next).toBe('back_up');
  expect(describe({ state: 'not_needed', to: null }).next).toBeUndefined();
  expect(describe({ state: 'no_good_backup', to: null }, { deleted: true }).next).toBeUndefined();
});

it('says why backups fail, and since when a cluster is silent', () => {
  const alerts = [{ kind: 'backup_overdue', sentence: 'No backup since Tue.' } as Alert];
  expect(describe({ state: 'backups_failing' }, { alerts })).toEqual({
    tone: 'bad',
    text: 'The latest restore point is still 03:14 today: no backup since Tue.',
  });
  expect(describe({ state: 'unreachable' }, { heardAt: now - 180_000 }).text).toBe(
    'The latest restore point is 03:14 today. Mainstay has not reached the cluster for 3 min.',
  );
});
