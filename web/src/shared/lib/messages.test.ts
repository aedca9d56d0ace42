import { expect, it } from 'vitest';
import type { Action } from '~/api/schema';
import {
  asSentence,
  firstSentence,
  isCommand,
  localTimes,
  piecesOf,
  plainText,
  withActions,
} from './messages';

const now = Date.parse('2026-11-20T13:00:00Z');
const clock = { timeZone: 'Europe/Berlin' };

it.each([
  ['shop is behind. Its storage is full. Free some space', 'shop is behind.'],
  [
    'version 17.2 of db.example.org is old; update it',
    'version 17.2 of db.example.org is old; update it',
  ],
  [
    'it said "Denied. Try later" at `a. B`. Check the key',
    'it said "Denied. Try later" at `a. B`.',
  ],
])('finds the first sentence of: %s', (text, first) => {
  expect(firstSentence(text)).toBe(first);
});

it('shows the moments inside a sentence in the reader’s zone', () => {
  expect(localTimes('data since 2026-11-20T02:14:07.264773Z is replaced', now, clock)).toBe(
    'data since 03:14 today is replaced',
  );
  expect(localTimes('nothing to do', now, clock)).toBe('nothing to do');
});

it('makes a sentence of what the server says', () => {
  expect(asSentence('messages have not arrived since 2026-11-19T02:14:07Z', [], now, clock)).toBe(
    'Messages have not arrived since 03:14 yesterday.',
  );
  expect(asSentence('Done.', [], now, clock)).toBe('Done.');
});

const action = (kind: string, command: string, target?: string) =>
  ({ kind, command, target }) as Action;

it.each([
  ['zork `restore undo`', action('undo_restore', 'restore undo'), 'Zork “Undo restore”.'],
  ['zork --delta frob', action('option_delta', '--delta'), 'Zork “Delta restore” frob.'],
  [
    '`mainstay node logs shop shop-2` zork',
    action('show_logs', 'mainstay node logs shop shop-2', 'shop-2'),
    '“Logs for shop-2” zork.',
  ],
  ['zork `node logs`', action('show_logs', 'node logs'), 'Zork “Logs”.'],
  [
    'zork frob: mainstay host remove b --gone',
    action('remove_gone_host', 'mainstay host remove b --gone', 'b'),
    'Zork frob: “Remove host b” with “The machine is gone for good”.',
  ],
  [
    'zork frob: mainstay cluster upgrade shop --to 18.1. Frob',
    action('upgrade_cluster', 'mainstay cluster upgrade shop --to 18.1', '18.1'),
    'Zork frob: “Upgrade to 18.1”. Frob.',
  ],
  ['zork frob', action('start_cluster', 'mainstay cluster start shop'), 'Zork frob. “Start”'],
  [
    'zork --storage-class',
    action('option_read_from_storage', '--storage'),
    'Zork --storage-class. “Read from”',
  ],
  ['zork `mainstay later`', action('later', 'mainstay later'), 'Zork “mainstay later”.'],
  ['zork frob', action('constructor', 'mainstay later (x'), 'Zork frob. “mainstay later (x”'],
])(
  'names the control in place of its command, or after the text: %s',
  (text, advised, expected) => {
    expect(asSentence(text, [advised])).toBe(expected);
  },
);

it('finds no action in the words of a text', () => {
  expect(asSentence('run `mainstay cluster start shop`, or use --allow-data-loss')).toBe(
    'Run “mainstay cluster start shop”, or use --allow-data-loss.',
  );
  expect(plainText('1268 files, 64387837 bytes')).toBe('1268 files, 64387837 bytes');
});

it('takes the longest command first', () => {
  const show = action('show_activity', 'mainstay cluster activity shop');
  const end = action('terminate_session', `${show.command} --terminate 5`, '5');
  expect(plainText(`${end.command}; ${show.command}`, [show, end])).toBe(
    '“Terminate session 5”; “Activity”',
  );
});

it('names a backup by its time, but not in a command', () => {
  const id = '01m7wgnp400000000000000000';
  expect(asSentence(`backup bk_${id} of shop will be deleted`, [], now, clock)).toBe(
    'Backup “14:00 today” of shop will be deleted.',
  );
  expect(asSentence(`it is locked by resize (op_${id})`)).toBe('It is locked by resize.');
  expect(asSentence(`choose --backup bk_${id}`)).toContain(id);
});

it('tells commands that can be copied from parts of commands', () => {
  const code = piecesOf({
    text: 'run `mainstay disk list` or `XA ROLLBACK 1`, and add `--yes`',
  }).flatMap((piece) => (piece.kind === 'code' ? piece.text : []));
  expect(code.map((text) => [text, isCommand(text)])).toEqual([
    ['mainstay disk list', true],
    ['XA ROLLBACK 1', true],
    ['--yes', false],
  ]);
});

it.each([
  ['restore rs_ID cannot be undone', 'Restore “14:00 today” cannot be undone.'],
  ['it is part of group backup gb_ID', 'It is part of group backup “14:00 today”.'],
  ['the newest backup of group store (gb_ID) failed', 'The newest backup of group store failed.'],
  ['operation op_ID is running', 'Operation “14:00 today” is running.'],
  ['run `mainstay backup download bk_ID`', 'Run “mainstay backup download bk_ID”.'],
  ['cannot read backups/bk_ID or bk_ID.json', 'Cannot read backups/bk_ID or bk_ID.json.'],
])('keeps an ID only in a command or a path: %s', (text, expected) => {
  const id = '01m7wgnp400000000000000000';
  expect(asSentence(text.replaceAll('ID', id), [], now, clock)).toBe(expected.replaceAll('ID', id));
});

it.each([
  'pg_dump failed.',
  'shop-1 does not count uses.',
  's3: access denied.',
  'It is stopped.',
  'A stopped node stays.',
  'Cluster shop is stopped.',
  'No index is listed as unused.',
])('gives a capital only to a first word of lowercase letters: %s', (text) => {
  expect(asSentence(text.toLowerCase().slice(0, -1))).toBe(text);
});

it('tells of newer data without the options of the command line', () => {
  const newer = action(
    'option_newer_time',
    '--from-cluster shop --until 2026-11-20T02:14:07.000000+00:00',
  );
  expect(asSentence(`zork 2026-11-20T02:14:07Z (${newer.command})`, [newer], now, clock)).toBe(
    'Zork 03:14 today (“Point in time”).',
  );
});

it('gives each text of a list its actions', () => {
  const actions = [action('start_cluster', 'cluster start')];
  expect(withActions(['a', 'b'], [{ text: 'a', actions }])).toEqual([
    { text: 'a', actions },
    { text: 'b' },
  ]);
});
