const wordsOf = (text: string) =>
  text
    .toLowerCase()
    .split(/[^\p{L}\p{N}]+/u)
    .filter(Boolean);

/** Whether the texts contain every word of the query, in any order. A word may span several, so "backup" finds "Back up". */
export function matches(query: string, texts: readonly string[]): boolean {
  const words = texts.flatMap(wordsOf);
  const isAt = (wanted: string, n: number) => words.slice(n).join('').startsWith(wanted);
  const terms = query.split(/\s+/).map((term) => wordsOf(term).join(''));
  return terms.every((term) => words.some((word, n) => word.includes(term) || isAt(term, n)));
}
