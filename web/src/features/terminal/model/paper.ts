import type { ConsoleColumn, ConsoleError, ConsoleSaid, ConsoleValue } from '~/api/schema';
import { cell, clean, lines, width } from './width';

/**
 * Renders the messages of a console as terminal text: rows as a table, and replies as `redis-cli` shows them.
 * Control characters in values are replaced, so that data cannot control the terminal.
 */

/** Values widen a column to at most this many characters. Longer values overflow; they are not cut. */
const MAX_COLUMN_WIDTH = 60;
const paint = (code: string) => (text: string) => `\u001b[${code}m${text}\u001b[0m`;
const [bold, dim, red, yellow] = [paint('1'), paint('90'), paint('31'), paint('33')];

const NO_TABLE = { columns: [] as ConsoleColumn[], widths: [] as number[] };

/** The output renderer. It remembers the columns and widths of the current table, whose rows arrive in several messages. */
export class Paper {
  private table = NO_TABLE;

  /** Returns the lines to write for a message, which may be none. */
  of(said: ConsoleSaid): string[] {
    switch (said.type) {
      case 'columns':
        this.table = { columns: said.columns, widths: [] };
        return [];
      case 'rows':
        return this.rows(said.rows);
      case 'reply':
        return reply(said.value, '').split('\n');
      case 'text':
        return lines(said.text);
      case 'notice':
        return lines(said.text).map(yellow);
      case 'error':
        this.table = NO_TABLE;
        return error(said);
      case 'done': {
        const { columns, widths } = this.table;
        // A result without rows has not drawn its header yet.
        const head = columns.length > 0 && widths.length === 0 ? this.rows([]) : [];
        const count =
          said.rows === null || said.rows === undefined
            ? undefined
            : `(${said.rows} ${said.rows === 1 ? 'row' : 'rows'})`;
        this.table = NO_TABLE;
        const last = (columns.length > 0 ? count : undefined) ?? said.tag ?? '';
        return [
          ...head,
          ...(last ? [dim(clean(last))] : []),
          ...(said.cut ? [yellow(clean(said.cut))] : []),
        ];
      }
      default:
        return [];
    }
  }

  /** Renders a batch of rows. The first batch decides the column widths, and is preceded by the header. */
  private rows(rows: (string | null)[][]): string[] {
    const shown = rows.map((row) => row.map((value) => cell(nullable(value))));
    const { columns } = this.table;
    const head: string[] = [];
    if (this.table.widths.length === 0) {
      const names = columns.map((c) => cell(c.name));
      const widths = names.map((name, at) =>
        Math.max(
          width(name),
          ...shown.map((row) => Math.min(width(row[at] ?? ''), MAX_COLUMN_WIDTH)),
        ),
      );
      this.table = { columns, widths };
      head.push(bold(this.line(names, false)), widths.map((w) => '-'.repeat(w + 2)).join('+'));
    }
    return [...head, ...shown.map((row) => this.line(row, true))];
  }

  /** Pads and joins the cells of one row. Numeric columns are aligned to the right, except in the header. */
  private line(cells: string[], isDataRow: boolean): string {
    const { columns, widths } = this.table;
    const pad = (text: string, at: number) => {
      const room = ' '.repeat(Math.max(0, (widths[at] ?? 0) - width(text)));
      return isDataRow && columns[at]?.numeric ? ` ${room}${text} ` : ` ${text}${room} `;
    };
    return cells.map(pad).join('|').trimEnd();
  }
}

/** Renders an error with its code, the line of the statement with a caret below the position, and its detail and hint. */
function error(e: ConsoleError): string[] {
  const code =
    e.code && e.code !== 'refused' && !e.message.startsWith(e.code) ? ` (${clean(e.code)})` : '';
  const out = lines(e.message).map((line, at) => red(at === 0 ? `error: ${line}${code}` : line));
  if (e.place) {
    const head = `line ${e.place.line}: `;
    const before = [...e.place.text].slice(0, e.place.column - 1).join('');
    out.push(
      `${head}${cell(e.place.text)}`,
      `${' '.repeat(head.length + width(cell(before)))}${red('^')}`,
    );
  }
  if (e.detail) out.push(...lines(`detail: ${e.detail}`));
  if (e.hint) out.push(...lines(`hint: ${e.hint}`));
  return out;
}

const NAMED_ESCAPES: Record<string, string> = {
  '\\': '\\\\',
  '"': '\\"',
  '\n': '\\n',
  '\r': '\\r',
  '\t': '\\t',
};

const quoted = (text: string) =>
  clean(
    text.replace(
      // oxlint-disable-next-line no-control-regex
      /[\\"\u0000-\u001f\u007f-\u009f]/g,
      (c) => NAMED_ESCAPES[c] ?? `\\x${c.charCodeAt(0).toString(16).padStart(2, '0')}`,
    ),
  );

/** Renders a Redis reply. `indent` is put before every line but the first. */
function reply(value: ConsoleValue, indent: string): string {
  switch (value.kind) {
    case 'nil':
      return dim('(nil)');
    case 'status':
      return clean(value.value);
    case 'integer':
      return `(integer) ${value.value}`;
    case 'text':
      return `"${quoted(value.value)}"`;
    case 'bytes':
      return `"${clean(value.value)}"`;
    case 'error':
      return red(`(error) ${clean(value.value)}`);
    case 'list':
      return list(value.value, indent);
    default:
      return dim(clean(JSON.stringify(value)));
  }
}

function list(items: ConsoleValue[], indent: string): string {
  if (items.length === 0) return dim('(empty array)');
  const digits = String(items.length).length;
  return items
    .map((item, at) => {
      const number = `${String(at + 1).padStart(digits)}) `;
      return `${at === 0 ? '' : indent}${number}${reply(item, indent + ' '.repeat(number.length))}`;
    })
    .join('\n');
}

/** Shows a null as `NULL`. A text that looks like `NULL`, with or without quotes, gets quotes to tell it apart. */
function nullable(value: string | null): string {
  if (value === null) return 'NULL';
  return /^['\s]*NULL['\s]*$/.test(value) ? `'${value}'` : value;
}
