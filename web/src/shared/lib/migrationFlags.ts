// The engines' advice for a migration names options of `mainstay migrate`. This module puts the dialog's fields in their place.

import type { Action } from '~/api/schema';

/** The labels of the migration dialog that its messages name. */
export const MIGRATION_LABELS = {
  tls: 'Encryption',
  tlsRequire: 'TLS with any certificate',
  tlsOff: 'None',
  ca: 'CA certificate',
  password: 'Password',
  once: 'Copy once, without following changes',
  trust: 'Trust the source server',
  dump: 'Import a dump',
};

const field = (name: keyof typeof MIGRATION_LABELS) => `“${MIGRATION_LABELS[name]}”`;

/** Each pattern with its replacement. `--file` is matched only in `with --file`, so that the option in `pg_dump --file` stays. */
const REPLACEMENTS: [RegExp, string][] = [
  [/ \(--(with-roles|into)[^)]*\)/g, ''],
  [/--tls off/g, `${field('tls')}: ${field('tlsOff')}`],
  [/--tls require/g, field('tlsRequire')],
  [/--tls\b/g, field('tls')],
  [/--ca-file/g, field('ca')],
  [/--password-file/g, field('password')],
  [/--method once/g, field('once')],
  [/--trust-source/g, field('trust')],
  [/with --file/g, `with ${field('dump')}`],
  [/with --from/g, 'with “Migrate a database”'],
  [/with --engine/g, 'with the service'],
];

/** Replaces the flags in a text about a migration. Other flags belong to tools such as pg_dump, and are marked as code. */
export function withFieldLabels(text: string, actions: readonly Action[] = []): string {
  const isInCommand = (flag: string) => actions.some(({ command }) => command.includes(flag));
  const replace = (prose: string) =>
    REPLACEMENTS.reduce((result, [flag, label]) => result.replace(flag, label), prose).replace(
      /(?<=^|[ (])--[a-z][\w=-]*/g,
      (flag) => (isInCommand(flag) ? flag : `\`${flag}\``),
    );
  // The pattern has one capture group, so the code is at the odd indexes.
  return text
    .split(/(`[^`]+`)/)
    .map((part, index) => (index % 2 === 0 ? replace(part) : part))
    .join('');
}
