import { expect, it } from 'vitest';
import type { Action, Operation } from '~/api/schema';
import { failureOf } from './failure';
import { withFieldLabels } from './migrationFlags';

it.each([
  ['turn encryption off (--tls off)', 'turn encryption off (“Encryption”: “None”)'],
  ['use --tls and --ca-file', 'use “Encryption” and “CA certificate”'],
  ['to keep them, include roles (--with-roles)', 'to keep them, include roles'],
  ['keep the name shop (--into shop), or stop', 'keep the name shop, or stop'],
  ['load a dump with --file', 'load a dump with “Import a dump”'],
  ['create it with pg_dump --file', 'create it with pg_dump `--file`'],
  ['`pg_dump --schema-only` prints them', '`pg_dump --schema-only` prints them'],
])('rewrites "%s"', (text, expected) => {
  expect(withFieldLabels(text)).toBe(expected);
});

it('leaves the command of an action as it is', () => {
  const command = 'mainstay cluster create shop --mode single';
  expect(withFieldLabels(`run ${command}`, [{ command } as Action])).toBe(`run ${command}`);
});

it('rewrites the failure of a migration, and of no other operation', () => {
  const failure = (kind: string) =>
    failureOf({ kind, status: 'failed', failure: 'use --method once' } as Operation)?.text;
  expect(failure('migrate')).toBe('use “Copy once, without following changes”');
  expect(failure('backup')).toBe('use --method once');
});
