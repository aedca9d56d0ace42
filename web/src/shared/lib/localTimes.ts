import { withButtonNames } from './commands';
import { withoutIds } from './ids';
import { serverNow } from './now';
import { moment, type Clock } from './time';

/** The server writes moments in UTC into its sentences; the reader sees the own zone. */
export function localTimes(text: string, now = serverNow(), clock: Clock = {}): string {
  return text.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g, (at) => moment(Date.parse(at), now, clock));
}

/** The server writes parts of sentences; here each stands by itself: with a capital, a full stop, and times of the reader's. Names keep their letters. */
export function markedSentence(text: string, now = serverNow(), clock: Clock = {}): string {
  const said = localTimes(withButtonNames(withoutIds(text)), now, clock).trim();
  const end = /[.!?…]$/.test(said) ? '' : '.';
  return `${/^(?!etcd )[a-z]+ /.test(said) ? said.charAt(0).toUpperCase() : said.charAt(0)}${said.slice(1)}${end}`;
}

/** The server marks commands with backticks. */
const MARKED = /`([^`]+)`/g;

/** The same as plain text, for places that cannot show code. */
export const asSentence = (text: string, now = serverNow(), clock: Clock = {}): string => markedSentence(text, now, clock).replace(MARKED, '“$1”');

export interface Piece {
  /** `command` can be run as it is; other `code` is a part of one. */
  kind: 'text' | 'code' | 'command';
  text: string;
}

export function piecesOf(marked: string): Piece[] {
  return marked.split(MARKED).map((text, n) => ({ text, kind: n % 2 === 0 ? 'text' : /^(mainstay|[A-Z]{2,}) /.test(text) ? 'command' : 'code' }));
}
