/** The values of an enum that this build knows. The generated types have one more, which stands for all that later versions add. */
export type Known<T extends string> = Exclude<T, '(later value)'>;

/** A table with an entry for each known value. Read it with `entryOf`. */
export type EnumTable<T extends string, Entry> = Record<Known<T>, Entry>;

/** The entry for a value of the server, or nothing for a value that this build does not know. */
export function entryOf<Entry>(
  table: Readonly<Partial<Record<string, Entry>>>,
  value: string,
): Entry | undefined {
  return Object.hasOwn(table, value) ? table[value] : undefined;
}

/** The word for a value in a table of words, or else its name. */
export const wordOf = (table: Readonly<Partial<Record<string, string>>>, value: string): string =>
  entryOf(table, value) ?? valueName(value);

/** How a value without an entry is shown: `half_asleep` is "Half asleep". */
export function valueName(value: string): string {
  const words = value.replaceAll('_', ' ');
  return words.charAt(0).toUpperCase() + words.slice(1) || 'Unknown';
}
