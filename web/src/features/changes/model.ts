import type { ChangedRow, ChangeList, DataChange, Gap } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { periodQuery } from '~/shared/lib/period';
import type { ChangesSearch } from './search';

/** What a change is made of. */
export type Noun = 'row' | 'key';

export const nounOf = (change: Pick<DataChange, 'has_rows' | 'effects'>): Noun =>
  change.has_rows && change.effects.every((effect) => !effect.table) ? 'key' : 'row';

/** A search by table lists small changes too. Without a table, they would hide the notable ones. */
export const isNotableOnly = (search: ChangesSearch): boolean =>
  search.notable ?? !search.table?.trim();

export interface Filters {
  table?: string;
  since?: string;
  until?: string;
  notable?: 'true';
}

/** Returns the query of the list. The server lists small changes only in a search, so "all" is a search from 1970 on. */
export function filtersOf(search: ChangesSearch): Filters {
  const table = search.table?.trim() || undefined;
  const { since, until } = periodQuery(search);
  return isNotableOnly(search)
    ? { table, since, until, notable: 'true' }
    : { table, since: since ?? '1970-01-01T00:00:00Z', until };
}

/** Returns the periods of which changes may be missing, oldest first. Several pages can name the same one. */
export function unreadOf(pages: readonly Pick<ChangeList, 'unread'>[]): Gap[] {
  const gaps = new Map(pages.flatMap((page) => page.unread).map((g) => [g.from + g.to, g]));
  return [...gaps.values()].toSorted((a, b) => Date.parse(a.from) - Date.parse(b.from));
}

/** The changes that share a mark on a time line, newest first. `place` is from 0 to 1. */
export interface Mark<T> {
  place: number;
  changes: [T, ...T[]];
}

/** Returns the marks from left to right, at least `distance` apart. Changes outside the line are left out. */
export function marksOf<T extends { at: string }>(
  changes: readonly T[],
  line: { from: number; to: number },
  distance: number,
): Mark<T>[] {
  const marks: Mark<T>[] = [];
  for (const change of changes.toSorted((a, b) => Date.parse(b.at) - Date.parse(a.at))) {
    // The server's clock may be a little ahead of the line's end.
    const place = Math.min(1, (Date.parse(change.at) - line.from) / (line.to - line.from));
    if (place < 0) break;
    const last = marks.at(-1);
    if (last && last.place - place < distance) last.changes.push(change);
    else marks.push({ place, changes: [change] });
  }
  return marks.toReversed();
}

/** What an undo does, or would do, to one table or to the keys of one database. */
export interface UndoneRows {
  name: string;
  restored: number;
  reverted: number;
  columns: string[];
  removed: number;
  unchanged: number;
  kept: number;
}

/** The output of the operations `undo_change` and `undo_drop`. With `undone` false, it was only counted. */
export interface UndoResult {
  undone: boolean;
  tables: UndoneRows[];
  notes: string[];
}

export const writtenOf = ({ tables }: UndoResult): number =>
  tables.reduce((sum, table) => sum + table.restored + table.reverted + table.removed, 0);

export const keptOf = ({ tables }: UndoResult): number =>
  tables.reduce((sum, table) => sum + table.kept, 0);

/** Describes the counts of one table, one line for each that is not zero. */
export function countLines(table: UndoneRows, noun: Noun, isDone: boolean): string[] {
  const verb = (future: string, past: string) => (isDone ? past : `Will ${future}`);
  const restore = verb('restore', 'Restored');
  const columns = table.columns.length > 0 ? ` (${table.columns.join(', ')})` : '';
  const clauses: [verb: string, amount: number, rest: string][] = [
    [restore, table.restored, ''],
    [verb('revert', 'Reverted'), table.reverted, columns],
    [verb('delete', 'Deleted'), table.removed, ' that the change inserted'],
    ['Found', table.unchanged, ' as before the change'],
    [verb('keep', 'Kept'), table.kept, ' as now'],
  ];
  const lines = clauses
    .filter(([, amount]) => amount > 0)
    .map(([start, amount, rest]) => `${start} ${count(amount, noun)}${rest}`);
  return lines.length > 0 ? lines : [`${restore} ${count(0, noun)}`];
}

/** The rows of one table to which a change did the same. */
export interface RowGroup {
  table: string;
  kind: ChangedRow['kind'];
  rows: ChangedRow[];
}

export function groupsOf(rows: readonly ChangedRow[]): RowGroup[] {
  const groups = new Map<string, RowGroup>();
  for (const row of rows) {
    const name = `${row.kind} ${row.table}`;
    const group = groups.get(name) ?? { table: row.table, kind: row.kind, rows: [] };
    group.rows.push(row);
    groups.set(name, group);
  }
  return [...groups.values()];
}

/** An application's users may choose the names of keys, so a cell that a spreadsheet would run as a formula gets an apostrophe. */
function csvCell(value: string | null | undefined): string {
  const text = value ?? '';
  const safe = /^[=+\-@\t\r]/.test(text) && Number.isNaN(Number(text)) ? `'${text}` : text;
  return /[",\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

export const CSV_HEADER = 'table,key,change,reason,column,before,after,now\n';

/** Formats kept rows as the CLI's `--kept-file` does: one line for each column of each row. */
export function csvLines(rows: readonly ChangedRow[]): string {
  const lines = rows.flatMap(({ table, key, kind, reason, values }) =>
    (values.length > 0 ? values : [undefined]).map((value) =>
      [table, key, kind, reason, value?.column, value?.before, value?.after, value?.now]
        .map(csvCell)
        .join(','),
    ),
  );
  return lines.map((line) => `${line}\n`).join('');
}

/** Turns a clause of the server, such as a summary, into the start of a sentence. */
export const capitalized = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);
