import { clean, widthOf } from './width';

/** What the typed keys ask the caller to do: send a line, cancel the statement, end the session or clear the screen. */
export type Asked =
  { type: 'line'; text: string } | { type: 'cancel' } | { type: 'end' } | { type: 'clear' };

/** How many lines the history keeps. */
const HISTORY = 500;

const CTRL_C = '\u0003';
const CTRL_D = '\u0004';
const CTRL_L = '\u000c';

/** The editing keys by what a terminal sends for them: escape sequences, and control characters as in Emacs, such as Ctrl+A. */
const KEYS: Record<string, Move> = {
  '\u001b[A': 'up',
  '\u001bOA': 'up',
  '\u001b[B': 'down',
  '\u001bOB': 'down',
  '\u001b[C': 'right',
  '\u001bOC': 'right',
  '\u001b[D': 'left',
  '\u001bOD': 'left',
  '\u001b[1;5C': 'wordRight',
  '\u001b[1;5D': 'wordLeft',
  '\u001b[1;3C': 'wordRight',
  '\u001b[1;3D': 'wordLeft',
  '\u001bf': 'wordRight',
  '\u001bb': 'wordLeft',
  '\u001b[H': 'home',
  '\u001bOH': 'home',
  '\u001b[1~': 'home',
  '\u001b[F': 'end',
  '\u001bOF': 'end',
  '\u001b[4~': 'end',
  '\u001b[3~': 'delete',
  '\u0001': 'home',
  '\u0005': 'end',
  '\u0002': 'left',
  '\u0006': 'right',
  '\u0010': 'up',
  '\u000e': 'down',
  '\u007f': 'back',
  '\b': 'back',
  '\u0017': 'killWord',
  '\u0015': 'killLine',
  '\u000b': 'killRest',
};

type Move =
  | 'up'
  | 'down'
  | 'left'
  | 'right'
  | 'wordLeft'
  | 'wordRight'
  | 'home'
  | 'end'
  | 'delete'
  | 'back'
  | 'killWord'
  | 'killLine'
  | 'killRest';

/** Matches an escape sequence at the start of a text: `ESC [ …`, `ESC O` with a character, or `ESC` with at most one character. */
// oxlint-disable-next-line no-control-regex
const ESCAPE = /^\u001b(?:\[[0-9;?]*[ -/]*[@-~]|O.|.)?/u;

/**
 * Edits the input line of the console, like readline. It does not touch the screen: it takes keys as a terminal sends them, and `draw`
 * returns the text to write. Its history is kept only in memory.
 */
export class LineEditor {
  /** The line, as code points. */
  private text: string[] = [];
  /** The index of the cursor in `text`. */
  private at = 0;
  private prompt = '';
  /** The row of the cursor below the prompt's first one, as it was drawn last. */
  private row = 0;
  private readonly history: string[] = [];
  /** How many lines back in the history the user is; 0 is the new line. */
  private back = 0;
  /** The new line, saved while the user looks through the history. */
  private draft = '';
  /** True while there is no prompt: before the first one, and while a statement runs. */
  private busy = true;
  /** Input that arrived while busy, which is processed at the next prompt. It has no size limit, so that a pasted script loses nothing. */
  private ahead = '';

  get isBusy(): boolean {
    return this.busy;
  }

  get hasUnsentLines(): boolean {
    return /[\r\n]/.test(this.ahead);
  }

  get value(): string {
    return this.text.join('');
  }

  /** Starts a line with the server's prompt, and processes the input that was typed ahead. */
  ask(prompt: string): Asked[] {
    // A prompt that arrives while the user is typing keeps the line.
    if (this.busy) this.reset();
    this.prompt = clean(prompt);
    this.busy = false;
    const ahead = this.ahead;
    this.ahead = '';
    return ahead === '' ? [] : this.keys(ahead);
  }

  /** Discards the input that was typed ahead, for example after an error, and returns how many complete lines it had. */
  forget(): number {
    const lines = this.ahead.split(/\r\n|\r|\n/).length - 1;
    this.ahead = '';
    return lines;
  }

  /**
   * Processes typed or pasted input. While busy, input is saved for the next prompt, unless it contains Ctrl+C, which discards it and
   * cancels.
   */
  keys(data: string): Asked[] {
    const asked: Asked[] = [];
    let rest = data;
    while (rest !== '') {
      if (this.busy) {
        if (rest.includes(CTRL_C)) {
          this.ahead = '';
          asked.push({ type: 'cancel' });
        } else {
          this.ahead += rest;
        }
        return asked;
      }
      const [consumed, request] = this.key(rest);
      rest = rest.slice(consumed);
      if (request) asked.push(request);
    }
    return asked;
  }

  /** Processes the first key of `rest`. Returns how many UTF-16 units it consumed, and what it asks for, if anything. */
  private key(rest: string): [number, Asked?] {
    const escape = ESCAPE.exec(rest)?.[0];
    if (escape !== undefined) {
      const move = KEYS[escape];
      if (move) this.move(move);
      return [escape.length];
    }
    const first = String.fromCodePoint(rest.codePointAt(0) ?? 0);
    const move = KEYS[first];
    if (move) {
      this.move(move);
      return [1];
    }
    switch (first) {
      case '\r':
      case '\n':
        return [rest.startsWith('\r\n') ? 2 : 1, this.enter()];
      case CTRL_C:
        this.text = [];
        this.at = 0;
        this.busy = true;
        return [1, { type: 'cancel' }];
      case CTRL_D:
        if (this.text.length === 0) return [1, { type: 'end' }];
        this.move('delete');
        return [1];
      case CTRL_L:
        return [1, { type: 'clear' }];
      default:
        // Tabs and direction marks can be part of a value, so they are sent as they came.
        if (first === '\t' || !/\p{Cc}/u.test(first)) this.insert(first);
        return [first.length];
    }
  }

  private enter(): Asked {
    const text = this.value;
    if (text.trim() !== '' && this.history.at(-1) !== text) this.history.push(text);
    if (this.history.length > HISTORY) this.history.shift();
    this.busy = true;
    return { type: 'line', text };
  }

  private insert(text: string) {
    const characters = [...text];
    this.text.splice(this.at, 0, ...characters);
    this.at += characters.length;
  }

  private move(move: Move) {
    switch (move) {
      case 'up':
        return this.recall(1);
      case 'down':
        return this.recall(-1);
      case 'left':
        this.at = Math.max(0, this.at - 1);
        return;
      case 'right':
        this.at = Math.min(this.text.length, this.at + 1);
        return;
      case 'wordLeft':
        this.at = this.wordStart();
        return;
      case 'wordRight':
        while (this.at < this.text.length && this.text[this.at] === ' ') this.at++;
        while (this.at < this.text.length && this.text[this.at] !== ' ') this.at++;
        return;
      case 'home':
        this.at = 0;
        return;
      case 'end':
        this.at = this.text.length;
        return;
      case 'delete':
        this.text.splice(this.at, 1);
        return;
      case 'back':
        if (this.at > 0) this.text.splice(--this.at, 1);
        return;
      case 'killWord': {
        const start = this.wordStart();
        this.text.splice(start, this.at - start);
        this.at = start;
        return;
      }
      case 'killLine':
        this.text.splice(0, this.at);
        this.at = 0;
        return;
      case 'killRest':
        this.text.splice(this.at);
        return;
    }
  }

  private wordStart(): number {
    let at = this.at;
    while (at > 0 && this.text[at - 1] === ' ') at--;
    while (at > 0 && this.text[at - 1] !== ' ') at--;
    return at;
  }

  /** Shows the next older (1) or newer (-1) line of the history. After the newest comes the line that was being typed. */
  private recall(by: 1 | -1) {
    const to = this.back + by;
    if (to < 0 || to > this.history.length) return;
    if (this.back === 0) this.draft = this.value;
    this.back = to;
    this.text = [...(to === 0 ? this.draft : (this.history.at(-to) ?? ''))];
    this.at = this.text.length;
  }

  private reset() {
    this.text = [];
    this.at = this.row = this.back = 0;
    this.draft = '';
  }

  /** Returns the prompt and the line as they are displayed, with exactly one character for each character of the line. */
  private shown(): string[] {
    return [
      ...this.prompt,
      ...this.text.map((character) => (character === '\t' ? ' ' : clean(character))),
    ];
  }

  /** Returns the terminal output that redraws the line from its first row and places the cursor. */
  draw(columns: number): string {
    const shown = this.shown();
    const end = placeOf(shown, columns);
    const cursor = placeOf(
      shown.slice(0, this.prompt.length === 0 ? this.at : [...this.prompt].length + this.at),
      columns,
    );
    // At the edge a terminal waits for one more character before it goes on to the next row.
    const wrap = end.column === 0 && end.row > 0 ? '\r\n' : '';
    const out = `${up(this.row)}\r\u001b[J${shown.join('')}${wrap}${up(end.row - cursor.row)}\r${right(cursor.column)}`;
    this.row = cursor.row;
    return out;
  }

  /** Returns the terminal output that moves the cursor below the line, where a statement's output begins. */
  leave(columns: number): string {
    const end = placeOf(this.shown(), columns);
    const out = `${down(end.row - this.row)}\r\n`;
    this.row = 0;
    return out;
  }
}

const up = (rows: number) => (rows > 0 ? `\u001b[${rows}A` : '');
const down = (rows: number) => (rows > 0 ? `\u001b[${rows}B` : '');
const right = (columns: number) => (columns > 0 ? `\u001b[${columns}C` : '');

/** Returns the position after these characters, in a terminal that is `columns` wide. */
function placeOf(characters: readonly string[], columns: number): { row: number; column: number } {
  let [row, column] = [0, 0];
  for (const character of characters) {
    const wide = widthOf(character);
    if (column + wide > columns) [row, column] = [row + 1, 0];
    column += wide;
  }
  return column >= columns ? { row: row + 1, column: 0 } : { row, column };
}
