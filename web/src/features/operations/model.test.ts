import { expect, it } from 'vitest';
import type { Operation } from '~/api/schema';
import { doingText, doneText } from './done';
import { barsOf, choices, filteredOperations, merged, tray } from './model';

const now = Date.parse('2026-11-20T13:21:00Z');
const op = (id: string, status: Operation['status'], ended?: string): Operation =>
  ({
    id,
    kind: 'add_node',
    status,
    cluster: 'shop',
    finished_at: ended,
    steps: [],
    percent: 0,
    point_of_no_return_passed: false,
  }) as never;
const none = new Set<string>();

it('says what was done, also of what it does not know', () => {
  const backUp = {
    kind: 'back_up',
    cluster: 'shop',
    wording: { name: 'backup', title: 'Back up', doing: 'Backing up shop', done: 'Backed up shop' },
  } as Operation;
  expect(doneText(backUp)).toBe('Backed up shop.');
  expect(doingText(backUp)).toBe('Backing up shop');
  const deleted = {
    kind: 'delete_cluster',
    cluster: 'shop',
    wording: { done: 'Deleted shop' },
    output: { kept_machines: ['a'] },
  } as unknown as Operation;
  expect(doneText(deleted)).toBe(
    'Deleted shop. 1 rented machine stays and still costs money; see Hosts.',
  );
  expect(
    doneText({
      kind: 'rekey_storage',
      wording: { name: 'start new repositories', title: 'Change encryption key' },
    } as Operation),
  ).toBe('Change encryption key: succeeded.');
  expect(doneText({ kind: 'a_new_one', cluster: 'shop' } as Operation)).toBe(
    'A new one, shop: succeeded.',
  );
});

it('shows what runs, then what ended within the hour', () => {
  const all = [
    op('a', 'succeeded', '2026-11-20T13:00:00Z'),
    op('b', 'stuck'),
    op('c', 'failed', '2026-11-20T11:00:00Z'),
  ];
  const { running, ended } = tray(all, now);
  expect([running.map((o) => o.id), ended.map((o) => o.id)]).toEqual([['b'], ['a']]);
});

const bars = (all: Operation[], asked: string[] = [], read = none) =>
  barsOf(all, now, read, (id) => asked.includes(id)).map((o) => o.id);

it('keeps a failure until it was read, and the success of others for ten seconds', () => {
  const failed = op('c', 'failed', '2026-11-20T12:00:00Z');
  expect(bars([failed])).toEqual(['c']);
  expect(bars([failed], [], new Set(['c']))).toEqual([]);
  expect(bars([op('d', 'succeeded', '2026-11-20T13:20:55Z')])).toEqual(['d']);
  expect(bars([op('d', 'succeeded', '2026-11-20T13:20:45Z')])).toEqual([]);
  expect(bars([op('e', 'succeeded', '2026-11-20T13:20:59Z'), op('f', 'running')])).toEqual(['f']);
});

it('shows the act that was asked for, not what it does on the way nor what came after it', () => {
  const restore = { ...op('restore', 'running'), kind: 'restore_in_place' };
  const safety = { ...op('backup', 'running'), parent: 'restore' };
  expect(bars([safety, restore], ['restore'])).toEqual(['restore']);
  expect(bars([safety, restore])).toEqual(['restore']);
  const restored = op('restore', 'succeeded', '2026-11-20T13:15:00Z');
  const drill = op('drill', 'succeeded', '2026-11-20T13:20:55Z');
  expect(bars([drill, restored], ['restore'])).toEqual(['restore', 'drill']);
  expect(bars([op('drill', 'running'), restored], ['restore'])).toEqual(['restore', 'drill']);
  expect(bars([drill, restored], ['restore'], new Set(['restore', 'drill']))).toEqual([]);
  // The part of a group's backup: the whole is no operation of this cluster.
  expect(bars([{ ...op('part', 'running'), parent: 'group' }])).toEqual(['part']);
});

it('shows the restored table, not that the backup was closed after it', () => {
  const browsed = (status: Operation['status']) => ({
    ...op('browse', status, '2026-11-20T13:20:59Z'),
    kind: 'open_backup',
  });
  const table = op('table', 'succeeded', '2026-11-20T13:20:00Z');
  expect(bars([browsed('cancelled'), table], ['browse', 'table'])).toEqual(['table']);
  expect(bars([browsed('failed')], ['browse'])).toEqual(['browse']);
});

it('offers to cancel only while that undoes it', () => {
  expect(choices(op('a', 'running'))).toEqual(['cancel']);
  expect(choices({ ...op('a', 'running'), point_of_no_return_passed: true })).toEqual([
    'force-cancel',
  ]);
  expect(choices(op('a', 'unwinding'))).toEqual(['force-cancel']);
  expect(choices(op('a', 'stuck'))).toEqual(['retry', 'skip', 'abandon']);
  expect(choices(op('a', 'succeeded', '2026-11-20T13:00:00Z'))).toEqual([]);
});

it('shows what runs first, and what needs a decision apart', () => {
  const all = [op('a', 'running'), op('b', 'stuck'), op('c', 'succeeded', '2026-11-20T13:00:00Z')];
  expect(filteredOperations(all, {}).map((o) => o.id)).toEqual(['a']);
  expect(filteredOperations(all, { show: 'decision' }).map((o) => o.id)).toEqual(['b']);
  expect(filteredOperations(all, { show: 'all', cluster: 'other' })).toEqual([]);
});

it('knows an operation once, however many lists it is in', () => {
  const at = (id: string, created_at: string, status: Operation['status']) => ({
    ...op(id, status),
    created_at,
  });
  const both = merged(
    [at('a', '2026-11-20T10:00:00Z', 'running')],
    [at('b', '2026-11-20T12:00:00Z', 'failed'), at('a', '2026-11-20T10:00:00Z', 'succeeded')],
  );
  expect(both.map((o) => [o.id, o.status])).toEqual([
    ['b', 'failed'],
    ['a', 'succeeded'],
  ]);
});

it('tells the undo of a change from its count', () => {
  const text = (undone: boolean, reverted: number) =>
    doneText({
      kind: 'undo_change',
      cluster: 'shop',
      output: { undone, tables: [{ restored: 0, reverted, removed: 0 }] },
    } as Operation);
  expect([text(false, 1), text(true, 1), text(true, 0)]).toEqual([
    'Compared a change with the data of shop. Nothing was undone.',
    'Undid a change of shop.',
    'Found nothing to undo in shop.',
  ]);
});
