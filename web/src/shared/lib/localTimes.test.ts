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
  ['run `mainstay cluster resync shop --node shop-2`', 'Use “Resync” for shop-2.'],
  ['run `mainstay node add shop --plan small`', 'Run “mainstay node add shop --plan small”.'],
  ['if it is gone: mainstay host remove b --gone', 'If it is gone: use “Remove host” for b with “The machine is gone for good”.'],
  ['to go back: mainstay restore run b --to shop --delta', 'To go back: mainstay restore run b --to shop --delta.'],
  ['to apply that: mainstay cluster upgrade shop --to 18.1. It restarts', 'To apply that: use “Upgrade” for 18.1. It restarts.'],
  ['to remove it anyway, use --allow-data-loss', 'To remove it anyway, use “Remove even if writes may be lost”.'],
  ['it is down; `mainstay cluster repair shop` shows what to do', 'It is down; “Next steps” on the cluster’s page shows what to do.'],
  ['check `node logs`', 'Check “Logs”.'],
  ['run `mainstay node promote shop shop-3`', 'Use “Promote” for shop-3 in the Nodes tab.'],
  ['turn it off with `cluster protect shop off`', 'Turn it off with “Termination protection” in the Overview tab.'],
  ['run `mainstay host set b --ssh USER@ADDRESS`', 'Use “SSH login” for b.'],
  ['run `mainstay cluster start sync`', 'Use “Start”.'],
  ['replace its data with `mainstay cluster refresh staging`', 'Replace its data with “Refresh copy”.'],
  ['run `mainstay backup copy bk_1 --storage far`', 'Use “Copy to storage” for far.'],
  ['the table `constructor` is missing', 'The table “constructor” is missing.'],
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

it.each(['etcd runs on three hosts.', 'etcdctl ignores the user.', 'rabbitmqctl failed.', 'psql exited.', 'mysqldump wrote nothing.', 'restic reads it.', 'pg_dump failed.', 'Backup failed.', 'Dump files are read.'])('gives no capital to a program: %s', (text) => {
  expect(asSentence(text.toLowerCase())).toBe(text);
});

it.each([
  ['restore rs_ID cannot be undone', 'The restore from 14:00 today cannot be undone.'],
  ['it is part of group backup gb_ID', 'It is part of the group backup from 14:00 today.'],
  ['gb_ID cannot be restored', 'The group backup from 14:00 today cannot be restored.'],
  ['the newest backup of group store (gb_ID) failed', 'The newest backup of group store failed.'],
  ['could not restore bk_ID of cluster shop', 'Could not restore the backup of cluster shop from 14:00 today.'],
  ['operation op_ID is running', 'The operation from 14:00 today is running.'],
  ['run `mainstay backup download bk_ID`', 'Run “mainstay backup download bk_ID”.'],
  ['cannot read backups/bk_ID or bk_ID.json', 'Cannot read backups/bk_ID or bk_ID.json.'],
])('keeps an ID only in a command or a path: %s', (text, expected) => {
  const id = '01m7wgnp400000000000000000';
  expect(asSentence(text.replaceAll('ID', id), now, clock)).toBe(expected.replaceAll('ID', id));
});

it.each(['shop is stopped.', 'orders will be deleted.', 'blog has no backup.', 'It is stopped.', 'Clients will wait.', 'A stopped node stays.', 'Cluster shop is stopped.'])('gives no capital to a name: %s', (text) => {
  expect(asSentence(text.toLowerCase())).toBe(text);
});

it.each([
  'Some uses were counted for less than 7 days.',
  'No index is listed as unused.',
  'Not every node is in service.',
  'Database reports is left out on shop-1.',
  'shop-1 does not count uses.',
])('makes a sentence of a warning about indexes: %s', (text) => {
  expect(asSentence(text.toLowerCase().slice(0, -1))).toBe(text);
});

it('tells of newer data without the options of the command line', () => {
  const warning = 'newer data is available: the WAL archive reaches 2026-11-20T02:14:07Z. Choose that point in time (--from-cluster shop --until 2026-11-20T02:14:07Z)';
  expect(asSentence(warning, now, clock)).toBe('Newer data is available: the WAL archive reaches 03:14 today. Choose that point in time.');
});
