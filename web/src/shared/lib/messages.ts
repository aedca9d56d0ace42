import type { Action } from '~/api/schema';
import { actionText } from './actions';
import { withoutIds } from './ids';
import { serverNow } from './now';
import { moment, type Clock } from './time';

/** A text of the server with what it advises. Nothing reads its words: only commands, backticks, times and IDs are found in it. */
export interface ServerText {
  text: string;
  actions?: readonly Action[];
  /** The cluster of the actions that name none. Without it, that is the cluster of the page. */
  cluster?: string | null;
}

export type Piece = { kind: 'text' | 'code'; text: string } | { kind: 'action'; action: Action };

/** Joins a list of texts, such as `warnings`, with the list of their actions, such as `warning_messages`. */
export const withActions = (texts: readonly string[] = [], messages: readonly ServerText[] = []): ServerText[] => texts.map((text, n) => ({ text, actions: messages[n]?.actions }));

/** For one of several texts that share a list of actions. */
export const quotedIn = (text: string, actions: readonly Action[] = []): Action[] => actions.filter((action) => text.includes(action.command));

/** The server writes moments in UTC into its sentences; the reader sees the own zone. */
export function localTimes(text: string, now = serverNow(), clock: Clock = {}): string {
  return text.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g, (at) => moment(Date.parse(at), now, clock));
}

/** Whether code can be run as it is. */
export const isCommand = (code: string): boolean => /^(mainstay|[A-Z]{2,}) /.test(code);

const escaped = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

/** Splits a text at code in backticks and at the commands of its actions. A command may be the start of a longer one, so the longest is tried first. */
function splitter(actions: readonly Action[]): RegExp {
  const commands = actions.map((action) => action.command).filter(Boolean).toSorted((a, b) => b.length - a.length);
  const bare = commands.map((command) => `(?<![\\w-])${escaped(command)}(?![\\w-])`);
  return new RegExp(`(${['`[^`]+`', ...bare].join('|')})`);
}

function split(text: string, actions: readonly Action[], now: number, clock: Clock): Piece[] {
  return text.split(splitter(actions)).map((part, n) => {
    if (n % 2 === 0) return { kind: 'text', text: localTimes(withoutIds(part), now, clock) };
    const code = part.replaceAll('`', '');
    const action = actions.find((a) => a.command === code);
    return action ? { kind: 'action', action } : { kind: 'code', text: code };
  });
}

/** An action whose command is not in the text follows it. */
function withOtherActions(pieces: Piece[], actions: readonly Action[]): Piece[] {
  const others = actions.filter((action) => !pieces.some((piece) => piece.kind === 'action' && piece.action.command === action.command));
  return [...pieces, ...others.flatMap((action, n): Piece[] => [{ kind: 'text', text: n === 0 ? ' ' : ' · ' }, { kind: 'action', action }])];
}

/** A text as a part of a line: without a capital or a full stop. */
export function piecesOf({ text, actions = [] }: ServerText, now = serverNow(), clock: Clock = {}): Piece[] {
  return withOtherActions(split(text, actions, now, clock), actions);
}

/** A text that stands by itself. A first word with other characters than lowercase letters is a name, and gets no capital. */
export function sentenceOf({ text, actions = [] }: ServerText, now = serverNow(), clock: Clock = {}): Piece[] {
  const trimmed = text.trim();
  const pieces = split(/(^|[.!?…])$/.test(trimmed) ? trimmed : `${trimmed}.`, actions, now, clock);
  const withCapital = (piece: Piece, n: number): Piece => (n === 0 && piece.kind === 'text' ? { ...piece, text: piece.text.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()) } : piece);
  return withOtherActions(pieces.map(withCapital), actions);
}

const pieceText = (piece: Piece) => (piece.kind === 'action' ? actionText(piece.action) : piece.kind === 'text' ? piece.text : `“${piece.text}”`);

/** A sentence as plain text, for places that cannot show code or links. */
export const asSentence = (text: string, actions?: readonly Action[], now = serverNow(), clock: Clock = {}): string => sentenceOf({ text, actions }, now, clock).map(pieceText).join('');

/** Plain text without a capital or a full stop. */
export const plainText = (text: string, actions?: readonly Action[]): string => piecesOf({ text, actions }).map(pieceText).join('');
