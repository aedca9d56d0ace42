import type { Action } from '~/api/schema';
import { actionText } from './actions';
import { withoutIds } from './ids';
import { serverNow } from './now';
import { moment, type Clock } from './time';

/**
 * A message of the server with the actions that it advises. The dashboard never depends on its wording: it only looks for commands,
 * backticks, times and IDs in it.
 */
export interface ServerText {
  text: string;
  actions?: readonly Action[];
  /** The cluster of the actions that name none. Without it, that is the cluster of the page. */
  cluster?: string | null;
}

export type Piece = { kind: 'text' | 'code'; text: string } | { kind: 'action'; action: Action };

/** Joins a list of texts, such as `warnings`, with the list of their actions, such as `warning_messages`. */
export const withActions = (
  texts: readonly string[] = [],
  messages: readonly ServerText[] = [],
): ServerText[] => texts.map((text, n) => ({ text, actions: messages[n]?.actions }));

/** Returns the actions whose command occurs in the text. This is for texts that share one list of actions. */
export const quotedIn = (text: string, actions: readonly Action[] = []): Action[] =>
  actions.filter((action) => text.includes(action.command));

/** Returns the first sentence of a text. A full stop in code or in quotes, or before a lowercase word, does not end it. */
export function firstSentence(text: string): string {
  const end = [...text.matchAll(/`[^`]*`|"[^"]*"|\.(?= [A-Z])/g)].find(([match]) => match === '.');
  return end ? text.slice(0, end.index + 1) : text;
}

/** Replaces the UTC timestamps in a text of the server by times in the reader's zone. */
export function localTimes(text: string, now = serverNow(), clock: Clock = {}): string {
  return text.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g, (at) =>
    moment(Date.parse(at), now, clock),
  );
}

/** Whether code can be run as it is: a `mainstay` command, or a statement that begins with a word in capitals, such as SQL. */
export const isCommand = (code: string): boolean => /^(mainstay|[A-Z]{2,}) /.test(code);

const escaped = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

/**
 * Returns a pattern that matches code in backticks and the commands of the actions. A command may be the start of a longer one, so the
 * longest is tried first.
 */
function splitter(actions: readonly Action[]): RegExp {
  const commands = actions
    .map((action) => action.command)
    .filter(Boolean)
    .toSorted((a, b) => b.length - a.length);
  const bare = commands.map((command) => `(?<![\\w-])${escaped(command)}(?![\\w-])`);
  return new RegExp(`(${['`[^`]+`', ...bare].join('|')})`);
}

function split(text: string, actions: readonly Action[], now: number, clock: Clock): Piece[] {
  return text.split(splitter(actions)).map((part, n) => {
    // The pattern has one capture group, so plain text is at the even indexes and the matches are at the odd ones.
    if (n % 2 === 0) return { kind: 'text', text: localTimes(withoutIds(part), now, clock) };
    const code = part.replaceAll('`', '');
    const action = actions.find((a) => a.command === code);
    return action ? { kind: 'action', action } : { kind: 'code', text: code };
  });
}

/** Appends the actions whose command does not occur in the text. */
function withOtherActions(pieces: Piece[], actions: readonly Action[]): Piece[] {
  const others = actions.filter(
    (action) =>
      !pieces.some((piece) => piece.kind === 'action' && piece.action.command === action.command),
  );
  return [
    ...pieces,
    ...others.flatMap((action, n): Piece[] => [
      { kind: 'text', text: n === 0 ? ' ' : ' · ' },
      { kind: 'action', action },
    ]),
  ];
}

/** Splits a message into text, code and actions, without adding a capital or a full stop. */
export function piecesOf(
  { text, actions = [] }: ServerText,
  now = serverNow(),
  clock: Clock = {},
): Piece[] {
  return withOtherActions(split(text, actions, now, clock), actions);
}

/**
 * Like `piecesOf`, but adds a capital and a full stop. A first word with characters other than lowercase letters is a name, and gets no
 * capital.
 */
export function sentenceOf(
  { text, actions = [] }: ServerText,
  now = serverNow(),
  clock: Clock = {},
): Piece[] {
  const trimmed = text.trim();
  const pieces = split(/(^|[.!?…])$/.test(trimmed) ? trimmed : `${trimmed}.`, actions, now, clock);
  const withCapital = (piece: Piece, n: number): Piece =>
    n === 0 && piece.kind === 'text'
      ? {
          ...piece,
          text: piece.text.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()),
        }
      : piece;
  return withOtherActions(pieces.map(withCapital), actions);
}

const pieceText = (piece: Piece) =>
  piece.kind === 'action'
    ? actionText(piece.action)
    : piece.kind === 'text'
      ? piece.text
      : `“${piece.text}”`;

/** A sentence as plain text, for places that cannot show code or links. */
export const asSentence = (
  text: string,
  actions?: readonly Action[],
  now = serverNow(),
  clock: Clock = {},
): string => sentenceOf({ text, actions }, now, clock).map(pieceText).join('');

/** Plain text without a capital or a full stop. */
export const plainText = (text: string, actions?: readonly Action[]): string =>
  piecesOf({ text, actions }).map(pieceText).join('');
