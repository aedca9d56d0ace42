/** A query up to this length is shown whole. */
const SHORT = 160;
/** A list of columns up to this length stays. */
const SHORT_LIST = 40;

/** A string, a quoted name, a comment, a word, white space, or any other character. */
const TOKEN = /'[^']*'|"[^"]*"|`[^`]*`|--.*|\/\*[^]*?\*\/|\w+|\s+|[^]/g;
const BLANK = /^(\s|--|\/\*)/;

const cut = (text: string, length: number) =>
  text.length > length ? `${text.slice(0, length).trimEnd()}…` : text;

/** Shortens a long query to its tables and conditions. Object mappers name every column, which would push those out of view. */
export function shortQuery(text: string): string {
  if (text.length <= SHORT) return text;
  let short = '';
  let previous = '';
  let where: number | undefined;
  // Where the unfinished list of columns begins, for each open parenthesis.
  const lists: (number | undefined)[] = [undefined];
  for (const [token] of text.matchAll(TOKEN)) {
    if (BLANK.test(token)) {
      if (short && !short.endsWith(' ')) short += ' ';
      continue;
    }
    const word = token.toUpperCase();
    const depth = lists.length - 1;
    const start = lists[depth];
    if (start !== undefined && (word === 'WHERE' || (word === 'FROM' && previous !== 'DISTINCT'))) {
      if (short.length - start > SHORT_LIST) short = `${short.slice(0, start)} … `;
      lists[depth] = undefined;
    }
    if (word === 'WHERE' && depth === 0) where ??= short.length;
    short += token;
    if (word === 'SELECT' || word === 'SET') lists[depth] = short.length;
    else if (word === '(') lists.push(undefined);
    else if (word === ')' && depth > 0) lists.pop();
    previous = word;
  }
  short = short.trimEnd();
  // Many joins must not hide the conditions either.
  return where === undefined
    ? cut(short, SHORT * 1.5)
    : `${cut(short.slice(0, where).trimEnd(), SHORT)} ${cut(short.slice(where), SHORT)}`;
}
