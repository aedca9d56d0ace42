import { expect, it } from 'vitest';
import type { ChangedRow } from '~/api/schema';
import { countLines, csvLines, filtersOf, groupsOf, marksOf, nounOf, unreadOf } from './model';
import { changesSearch } from './search';

it('lists notable changes, and all of a table that is named', () => {
  expect(filtersOf({})).toEqual({ notable: 'true' });
  expect(filtersOf({ table: ' ', range: '24h' })).toEqual({ since: '24h ago', notable: 'true' });
  expect(filtersOf({ table: ' orders', range: '1h' })).toEqual({
    table: 'orders',
    since: '1h ago',
  });
  expect(filtersOf({ table: 'orders', notable: true }).notable).toBe('true');
  expect(filtersOf({ notable: false })).toEqual({ since: '1970-01-01T00:00:00Z' });
  expect(changesSearch({ table: 12, notable: 'no', range: '2h' })).toEqual({ table: '12' });
});

it('tells keys from rows, and from a dropped database', () => {
  const effects = [{ kind: 'emptied' as const, database: '0' }];
  expect(nounOf({ has_rows: true, effects })).toBe('key');
  expect(nounOf({ has_rows: false, effects })).toBe('row');
  expect(nounOf({ has_rows: true, effects: [{ ...effects[0]!, table: 't' }] })).toBe('row');
});

it('names each unread period once', () => {
  const early = { from: '2027-01-01T01:00:00Z', to: '2027-01-01T02:00:00Z' };
  const late = { from: '2027-01-02T01:00:00Z', to: '2027-01-02T02:00:00Z' };
  expect(unreadOf([{ unread: [late] }, { unread: [early, late] }])).toEqual([early, late]);
});

it('gives changes one mark where their marks would overlap', () => {
  const changes = [500, 5, 1010, 480, 100, 990].map((ms) => ({ at: new Date(ms).toISOString() }));
  const marks = marksOf(changes, { from: 10, to: 1000 }, 0.05);
  expect(marks.map((mark) => mark.changes.map((change) => Date.parse(change.at)))).toEqual([
    [100],
    [500, 480],
    [1010, 990],
  ]);
  expect(marks.at(-1)?.place).toBe(1);
});

it('says what an undo will do, and what it did', () => {
  const none = { name: 't', restored: 0, reverted: 0, removed: 0, unchanged: 0, kept: 0 };
  expect(
    countLines({ ...none, reverted: 48_195, kept: 1, columns: ['status'] }, 'row', false),
  ).toEqual(['Will revert 48,195 rows (status)', 'Will keep 1 row as now']);
  expect(countLines({ ...none, restored: 2, columns: [] }, 'key', true)).toEqual([
    'Restored 2 keys',
  ]);
  expect(countLines({ ...none, columns: [] }, 'row', true)).toEqual(['Restored 0 rows']);
});

const row: ChangedRow = { table: 't', key: 'a 1, b 2', kind: 'updated', values: [] };

it('groups rows by table and kind', () => {
  const groups = groupsOf([row, { ...row, kind: 'deleted' }, row, { ...row, table: 'u' }]);
  expect(groups.map((group) => group.rows.length)).toEqual([2, 1, 1]);
});

it('writes a line of CSV for each column, which no spreadsheet runs', () => {
  const values = [
    { column: 'note', before: `'say "hi"'`, after: "'a\nb'", now: null },
    { column: 'price', before: '-5', after: 'NULL', now: '7' },
  ];
  expect(csvLines([{ ...row, values, reason: 'changed' }])).toBe(
    `t,"a 1, b 2",updated,changed,note,"'say ""hi""'","'a\nb'",\n` +
      't,"a 1, b 2",updated,changed,price,-5,NULL,7\n',
  );
  expect(csvLines([{ ...row, key: '=cmd()' }])).toBe("t,'=cmd(),updated,,,,,\n");
});
