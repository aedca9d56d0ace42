import { expect, it } from 'vitest';
import type { Backup } from '~/api/schema';
import {
  addedBytes,
  cellSentence,
  copiesGoing,
  copyName,
  filteredBackups,
  keptBecause,
  lacksBackup,
  lanes,
  lastDays,
  olderMayMatch,
  pageOf,
  placesOf,
  restorable,
  rowsOf,
  stayOf,
  tookSeconds,
  trouble,
  unusable,
  whatIsLeft,
} from './model';

const now = new Date(2026, 10, 20, 14).getTime();
const at = (day: number, hour = 3) => new Date(2026, 10, day, hour).toISOString();
const backup = (over: Partial<Backup>): Backup =>
  ({
    id: 'bk',
    cluster: 'shop',
    status: 'completed',
    proof: 'verified',
    kind: 'scheduled',
    created_at: at(20),
    description: '',
    method: 'Manual local',
    keep_reason: '',
    copies: [{ storage: 'local', status: 'completed', added_bytes: 5 }],
    ...over,
  }) as Backup;

it('draws a cell a day, who has no good one first', () => {
  const all = [
    backup({ id: 'a', created_at: at(20) }),
    backup({ id: 'b', created_at: at(18), status: 'failed' }),
    backup({ id: 'c', cluster: 'cache', created_at: at(19), status: 'partial' }),
    backup({ id: 'd', created_at: at(17), proof: 'suspicious' }),
    backup({ id: 'e', created_at: at(16), status: 'deleting' }),
  ];
  const [cache, shop] = lanes(['shop', 'cache'], all, now);
  expect([cache?.cluster, shop?.cluster]).toEqual(['cache', 'shop']);
  expect(shop?.cells).toHaveLength(14);
  expect(shop?.cells.slice(-5).map((c) => c.state)).toEqual([
    'none',
    'partial',
    'failed',
    'none',
    'good',
  ]);
  expect(cache?.cells.at(-2)?.state).toBe('partial');
  expect(lastDays(now, 14).at(-1)).toBe(new Date(2026, 10, 20).getTime());
});

it('lets one good backup of a day count, and says the rest', () => {
  const all = [
    backup({ id: 'a' }),
    backup({ id: 'b', status: 'failed' }),
    backup({ id: 'c', proof: 'suspicious' }),
  ];
  const today = lanes(['shop'], all, now)[0]!.cells.at(-1)!;
  expect(today.state).toBe('good');
  expect(cellSentence(today)).toBe('1 good, 1 failed, 1 suspicious');
  expect(cellSentence({ day: 0, state: 'none', backups: [] })).toBe('no backup');
});

it('knows from which something can be brought back', () => {
  expect(restorable(backup({ status: 'partial' }))).toBe(true);
  expect(
    restorable(
      backup({ status: 'partial', copies: [{ storage: 'x', status: 'failed' }] as never }),
    ),
  ).toBe(false);
  expect(unusable(backup({ status: 'running' }))).toBe('The backup is still running.');
  expect(unusable(backup({}))).toBeUndefined();
});

it('filters by the days of the reader, the last one whole', () => {
  const all = [
    backup({ id: 'a', created_at: at(18, 0) }),
    backup({ id: 'b', created_at: at(19, 23) }),
    backup({ id: 'c', created_at: at(20, 0) }),
  ];
  expect(
    filteredBackups(all, { from: '2026-11-18', until: '2026-11-19' }).map((b) => b.id),
  ).toEqual(['a', 'b']);
  expect(filteredBackups(all, { storage: 'elsewhere' })).toEqual([]);
});

it('says what went wrong, what it took and why it is kept', () => {
  const b = backup({
    finished_at: new Date(Date.parse(at(20)) + 41_000).toISOString(),
    keep_reason: 'zork',
    keep_rule: '7 days',
  });
  expect([tookSeconds(b), addedBytes(b), keptBecause(b)]).toEqual([41, 5, '7 days']);
  expect(tookSeconds(backup({}))).toBeUndefined();
  expect(
    trouble(
      backup({ copies: [{ storage: 's3', status: 'failed', error: 'access denied' }] as never }),
    ),
  ).toBe('s3: access denied');
});

it('takes a copy that went before its backup for no failure', () => {
  const copies = [
    {
      storage: 'local',
      status: 'expired',
      error: 'gone long ago',
      keep_reason: 'expired in this storage and deleted; other copies of the backup are kept',
    },
    { storage: 'near', status: 'deleting', deleting_until: at(22), expires_at: at(20) },
    { storage: 's3', status: 'completed', expires_at: at(27) },
    { storage: 'far', status: 'completed' },
  ] as Backup['copies'];
  const b = backup({ copies });
  expect([trouble(b), unusable(b), placesOf(b)]).toEqual([
    undefined,
    undefined,
    ['near', 's3', 'far'],
  ]);
  expect(copies.map(stayOf)).toEqual([
    { is: 'gone', why: copies[0]?.keep_reason },
    { is: 'going', until: at(22) },
    { is: 'until', until: at(27) },
    undefined,
  ]);
  expect(
    stayOf({
      ...copies[2],
      keep_reason: 'kept though its time in this storage was over: it is pinned',
    } as never)?.is,
  ).toBe('kept');
  expect(copies.map(copyName)).toEqual([
    'local: expired, retention period ended',
    'near: deleting',
    's3: completed',
    'far: completed',
  ]);
  expect(copyName({ storage: 's3', status: 'failed', error: 'access denied' })).toBe(
    's3: failed, access denied',
  );
});

it('knows single copies that can still be kept', () => {
  const going = [
    { storage: 'local', status: 'deleting', deleting_until: at(22) },
    { storage: 'far', status: 'completed' },
  ] as Backup['copies'];
  expect(copiesGoing(backup({ copies: going }))).toBe(true);
  expect(copiesGoing(backup({ copies: [{ storage: 'local', status: 'deleting' }] as never }))).toBe(
    false,
  );
  expect([
    copiesGoing(backup({})),
    copiesGoing(backup({ status: 'deleting', deleting_until: at(22), copies: going })),
  ]).toEqual([false, false]);
});

it('says what a deletion leaves', () => {
  const b = backup({ id: 'a' });
  expect(whatIsLeft(b, [b])).toContain('last good backup of shop');
  expect(whatIsLeft(b, [b, backup({ id: 'b' })])).toBe('1 other good backup of shop remains.');
  expect(whatIsLeft(backup({ status: 'failed' }), [])).toContain(
    'failed, is incomplete or is suspicious',
  );
});

it('looks through ten thousand backups of five hundred clusters once', () => {
  const names = Array.from({ length: 500 }, (_, n) => `c-${n}`);
  const noon = new Date(2026, 10, 20, 12).getTime();
  let reads = 0;
  const many = Array.from({ length: 10_000 }, (_, n) => ({
    cluster: `c-${n % 500}`,
    status: 'completed',
    proof: 'verified',
    get created_at() {
      reads += 1;
      return new Date(noon - (n % 20) * 86_400_000).toISOString();
    },
  })) as never;
  const made = lanes(names, many, noon);
  expect(made).toHaveLength(500);
  expect(made.flatMap((l) => l.cells).reduce((sum, c) => sum + c.backups.length, 0)).toBe(7000);
  expect(reads).toBe(10_000);
});

it('does not list the cursor of a scan as a key', () => {
  expect(pageOf('SCAN 0 COUNT 50', '0\nsession:1\n7')).toEqual({ rows: [['session:1'], ['7']] });
  expect(pageOf(' hscan cart 0', '12\nsize\n3')).toEqual({ rows: [['size'], ['3']], cursor: '12' });
  expect(pageOf('SCAN 0 MATCH none', '0')).toEqual({ rows: [] });
  expect(pageOf('GET scan', '0')).toEqual({ rows: [['0']] });
});

it('reads the rows of an answer', () => {
  expect(rowsOf('')).toEqual([]);
  expect(rowsOf('1\tann\n2\t')).toEqual([
    ['1', 'ann'],
    ['2', ''],
  ]);
});

it('filters cancelled backups apart from failed ones', () => {
  const all = [
    backup({ id: 'a', status: 'failed' }),
    backup({ id: 'b', status: 'failed', cancelled: true }),
  ];
  expect(
    ['failed', 'cancelled'].map((status) => filteredBackups(all, { status }).map((b) => b.id)),
  ).toEqual([['a'], ['b']]);
});

it('names the group backup that keeps a backup by its time', () => {
  expect(
    keptBecause(backup({ keep_reason: 'part of group backup gb_01m7wgnp400000000000000000' })),
  ).toMatch(/^part of group backup “[^_]+”$/);
});

it('shows days that are not loaded as unknown, never as none or failed', () => {
  const all = [
    backup({}),
    backup({ cluster: 'cache', created_at: at(18) }),
    backup({ created_at: at(18), status: 'failed' }),
  ];
  const [cache, shop] = lanes(['cache', 'shop'], all, now, 4, Date.parse(at(18)));
  expect(cache?.cells.map((c) => c.state)).toEqual(['unknown', 'good', 'none', 'none']);
  expect(shop?.cells.map((c) => c.state)).toEqual(['unknown', 'unknown', 'none', 'good']);
  expect(shop?.cells.map(cellSentence)).toEqual([
    'not loaded',
    '1 failed, earlier backups not loaded',
    'no backup',
    '1 good',
  ]);
});

it('does not call a backup the last good one from a part of the list', () => {
  const b = backup({});
  expect(whatIsLeft(b, [b], true)).toContain('may be the last');
  expect(whatIsLeft(b, [b, backup({ id: 'other' })], true)).toBe(
    'At least 1 other good backup of shop remains.',
  );
});

it('knows when a filter or a restore needs older backups', () => {
  const loaded = [backup({ created_at: at(18), status: 'failed' })];
  expect(olderMayMatch(loaded, { q: 'x' })).toBe(true);
  expect(olderMayMatch(loaded, { from: '2026-11-18' })).toBe(true);
  expect(olderMayMatch(loaded, { from: '2026-11-19' })).toBe(false);
  expect(['newest', 'older', 'bk'].map((id) => lacksBackup(loaded, id))).toEqual([
    true,
    true,
    false,
  ]);
  expect(lacksBackup([backup({})])).toBe(false);
});
