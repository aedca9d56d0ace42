import { entryOf, type EnumTable } from '~/api/enums';
import type {
  Assertion,
  BackupPolicy,
  PointInTime,
  SetBackupPolicy,
  SetPointInTime,
  ReadFrom,
} from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { nameWrong } from '~/shared/lib/name';
import type { Tone } from '~/shared/lib/statuses';
import { storagesUnlessDefault } from '~/shared/lib/storageList';

// ---- point-in-time recovery (PITR); "keeping" in these names means WAL archiving ----

/** Returns the tone of the WAL archiving: a warning if it or one of its storages has trouble or the window has ended, and busy until a restore is possible. */
export function keepingTone(p: PointInTime): Tone {
  if (!p.on) return 'idle';
  if (p.trouble || (p.to && p.waiting) || p.storages.some((s) => s.trouble)) return 'warn';
  return p.from ? 'good' : 'busy';
}

/** The form of the PITR dialog. */
export interface Keeping {
  on: boolean;
  days: number | string;
  storages: readonly string[];
}

/** Returns the initial form. It is always on, because the dialog also enables PITR. `usual` are the cluster's storages. */
export const keepingDraft = (
  p: PointInTime,
  usual: readonly string[],
  defaultDays: number,
): Keeping => ({
  on: true,
  days: p.keep_days ?? defaultDays,
  storages: archiveStorages(p, usual),
});

const archiveStorages = (p: PointInTime, usual: readonly string[]) =>
  p.on ? p.storages.map((s) => s.storage) : usual;

/** Builds the request. It names the storages only if the user has changed them. */
export const keepingBody = (
  draft: Keeping,
  p: PointInTime,
  usual: readonly string[],
): SetPointInTime =>
  draft.on
    ? {
        on: true,
        keep_days: Number(draft.days),
        ...storagesUnlessDefault(draft.storages, archiveStorages(p, usual)),
      }
    : { on: false };

export function keepingFaults(k: Keeping): { days?: string; storages?: string } {
  const days = Number(k.days);
  return {
    ...(Number.isInteger(days) && days >= 1 && days <= 3650 ? {} : { days: 'Use 1 to 3650 days.' }),
    ...(k.storages.length === 0 ? { storages: 'Choose at least one storage.' } : {}),
  };
}

// ---- the rules for backups ----

export interface PolicyDraft {
  from: BackupPolicy['from'];
  /** Whether at most one manual backup an hour is allowed. */
  limit: boolean;
  /** How many manual backups are kept. If it is empty, they are kept for the default number of days. */
  keepLast: number | string;
  /** How many good backups are always kept. */
  minKeep: number | string;
}

export const policyDraft = (p: BackupPolicy): PolicyDraft => ({
  from: p.from,
  limit: p.manual_limit,
  keepLast: p.manual_keep_last ?? '',
  minKeep: p.min_keep,
});

const between = (value: number | string, least: number, most: number) =>
  value !== '' &&
  Number.isInteger(Number(value)) &&
  Number(value) >= least &&
  Number(value) <= most;

export function policyFaults(d: PolicyDraft): { keepLast?: string; minKeep?: string } {
  return {
    ...(d.keepLast === '' || between(d.keepLast, 1, 100_000)
      ? {}
      : { keepLast: 'Enter 1 or more, or leave the field empty.' }),
    ...(between(d.minKeep, 1, 1000) ? {} : { minKeep: 'Enter a number from 1 to 1000.' }),
  };
}

export const policyBody = (d: PolicyDraft): SetBackupPolicy => ({
  from: d.from,
  manual_limit: d.limit,
  manual_keep_last: d.keepLast === '' ? null : Number(d.keepLast),
  min_keep: Number(d.minKeep),
});

const SOURCES: EnumTable<ReadFrom, string> = {
  primary: 'Taken from the primary',
  replica: 'Taken from a replica if one is in sync',
};

/** Describes the backup rules. With `fixedSource`, the node that backups are read from cannot be chosen, and is not mentioned. */
export function policyText(p: BackupPolicy, manualDays: number, fixedSource = false): string {
  const from = entryOf(SOURCES, p.from) ?? `Taken from “${p.from}”`;
  const least =
    p.min_keep === 1 ? 'The last good backup is' : `The last ${p.min_keep} good backups are`;
  const manual = p.manual_keep_last
    ? `The last ${count(p.manual_keep_last, 'manual backup')} ${p.manual_keep_last === 1 ? 'is' : 'are'} kept`
    : `Manual backups are kept ${count(manualDays, 'day')}`;
  return `${fixedSource ? '' : `${from}. `}${least} always kept. ${manual}.${p.manual_limit ? ' At most one manual backup an hour.' : ''}`;
}

// ---- checks of restore tests ----

/** The comparisons that a check (an assertion) can apply to its query's result. `takes` is the type of the value to compare with. */
export const forms = [
  { value: 'at least', label: 'is at least', takes: 'number' },
  { value: 'at most', label: 'is at most', takes: 'number' },
  { value: 'equals', label: 'equals', takes: 'text' },
  { value: 'matches', label: 'matches the expression', takes: 'text' },
  { value: 'not empty', label: 'is not empty', takes: undefined },
] as const;

export type Form = (typeof forms)[number]['value'];

/** Splits an expectation such as `at least 1000` into its comparison and its value. A text without a comparison means `equals`. */
export function expectOf(text: string): { form: Form; value: string } {
  const found = forms.find((f) => text === f.value || text.startsWith(`${f.value} `));
  return found
    ? { form: found.value, value: text.slice(found.value.length).trim() }
    : { form: 'equals', value: text };
}

export const expectText = (form: Form, value: string): string =>
  form === 'not empty' ? form : `${form} ${value.trim()}`.trim();

export type Wrong = Partial<Record<keyof Assertion, string>>;

/** Validates a check and returns an error for each invalid field. `others` are the names in use. Only the engine can validate the query. */
export function assertionFaults(a: Assertion, others: readonly string[]): Wrong {
  const { form, value } = expectOf(a.expect);
  const takes = forms.find((f) => f.value === form)?.takes;
  const wrong: Wrong = {};
  const name = nameWrong(a.name);
  if (name) wrong.name = name;
  else if (others.includes(a.name)) wrong.name = `A check named ${a.name} already exists.`;
  if (a.query.trim() === '') wrong.query = 'Enter a query.';
  if (takes === 'number' && (value === '' || !Number.isFinite(Number(value))))
    wrong.expect = 'Use a number.';
  else if (form === 'matches' && value === '') wrong.expect = 'Enter an expression.';
  return wrong;
}

/** The maximum number of checks of a cluster. */
export const MOST = 50;

/** Returns the list with `a` in place of the check at the index `at`, or appended if there is no index. */
export function placed(
  all: readonly Assertion[],
  at: number | undefined,
  a: Assertion,
): Assertion[] {
  return at === undefined ? [...all, a] : all.with(at, a);
}

export const same = (a: readonly Assertion[], b: readonly Assertion[]): boolean =>
  JSON.stringify(a) === JSON.stringify(b);
