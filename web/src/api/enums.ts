/** The values of an enum that this build knows. The generated types have one more, which stands for all that later versions add. */
export type Known<T extends string> = Exclude<T, '(later value)'>;

/** A table with an entry for each known value. Read it with `entryOf`. */
export type EnumTable<T extends string, Entry> = Record<Known<T>, Entry>;

/** Returns the entry for a value of the server, or `undefined` for a value that this build does not know. */
export function entryOf<Entry>(
  table: Readonly<Partial<Record<string, Entry>>>,
  value: string,
): Entry | undefined {
  return Object.hasOwn(table, value) ? table[value] : undefined;
}

/** Returns the label of a value from a table of labels, or else its name. */
export const wordOf = (table: Readonly<Partial<Record<string, string>>>, value: string): string =>
  entryOf(table, value) ?? valueName(value);

/** Returns the label of a value without an entry: `rolling_back` becomes "Rolling back". */
export function valueName(value: string): string {
  const words = value.replaceAll('_', ' ');
  return words.charAt(0).toUpperCase() + words.slice(1) || 'Unknown';
}
