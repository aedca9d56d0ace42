import { expect, it } from 'vitest';
import { asSentence, localTimes, piecesOf } from './localTimes';

const now = Date.parse('2026-11-20T13:00:00Z');
const clock = { timeZone: 'Europe/Berlin' };

it('shows the moments inside a sentence in the reader’s zone', () => {
  expect(localTimes('data since 2026-11-20T02:14:07.264773Z is replaced', now, clock)).toBe('data since 03:14 today is replaced');
  expect(localTimes('nothing to do', now, clock)).toBe('nothing to do');
});

it('makes a sentence of what the server says', () => {
  expect(asSentence('messages have not arrived since 2026-11-19T02:14:07Z', now, clock)).toBe('Messages have not arrived since 03:14 yesterday.');
  expect(asSentence('Done.', now, clock)).toBe('Done.');
});

it.each([
  ['return to it with `restore undo`', 'Return to it with “Undo restore”.'],
  ['it is down; run `mainstay cluster start shop`', 'It is down; use “Start”.'],
  ['delete it with `--skip-final-backup`', 'Delete it with “Skip the final backup”.'],
  ['restore without --delta', 'Restore without “Delta restore”.'],
  ['run `mainstay cluster resync shop --node shop-2`', 'Run “mainstay cluster resync shop --node shop-2”.'],
  ['if it is gone: mainstay host remove b --gone', 'If it is gone: mainstay host remove b --gone.'],
])('names the button for a command that has one: %s', (text, expected) => {
  expect(asSentence(text)).toBe(expected);
});

it('names a backup by its time, but not in a command', () => {
  const id = '01m7wgnp400000000000000000';
  expect(asSentence(`backup bk_${id} of shop will be deleted`, now, clock)).toBe('The backup of shop from 14:00 today will be deleted.');
  expect(asSentence(`backup bk_${id} of 2026-11-19T02:14:07.1Z is kept`, now, clock)).toBe('The backup from 03:14 yesterday is kept.');
  expect(asSentence(`it is locked by resize (op_${id})`)).toBe('It is locked by resize.');
  expect(asSentence(`choose --backup bk_${id}`)).toContain(id);
});

it('tells commands that can be copied from parts of commands', () => {
  const marked = piecesOf('run `mainstay disk list` or `XA ROLLBACK 1`, and add `--yes`').filter((piece) => piece.kind !== 'text');
  expect(marked.map((piece) => `${piece.kind}: ${piece.text}`)).toEqual(['command: mainstay disk list', 'command: XA ROLLBACK 1', 'code: --yes']);
});

it('keeps the name etcd in lower case', () => {
  expect(asSentence('etcd runs on three hosts')).toBe('etcd runs on three hosts.');
});
