import { withButtonNames } from './commands';
import { withoutIds } from './ids';
import { serverNow } from './now';
import { moment, type Clock } from './time';

/** The server writes moments in UTC into its sentences; the reader sees the own zone. */
export function localTimes(text: string, now = serverNow(), clock: Clock = {}): string {
  return text.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g, (at) => moment(Date.parse(at), now, clock));
}

/** A text of the server with buttons in place of commands, and the reader's times in place of IDs. */
export const markedText = (text: string, now = serverNow(), clock: Clock = {}): string => localTimes(withoutIds(withButtonNames(text)), now, clock);

/** A first word that stands right before its verb is a name, as in "shop is stopped", unless it is one of the common subjects. */
const SUBJECT = /^\w+ (is|has|was|does|did|will|would|can|cannot|could|must|runs|needs|uses|gets|keeps|stays|starts|loses|belongs|stopped|crashed|still|already)\b/;
const COMMON_SUBJECT = /^(an?|the|it|this|that|there|they|you|what|some|none|nothing|nobody|backups|clients|connections|data|exporting|failover|keys|installed|messages|operation|replicas|replication|repositories|retention|settings|shards|space|versioning|writes) /;

/** The names of programs are typed as they stand. One with a digit, a hyphen or an underscore gets no capital anyway. */
const PROGRAM = /^([a-z]+(ctl|utl|sql|dump|backup)|etcd|mysqld|mysqlbinlog|mariadbd?|initdb|restic|borg|sshd?|sudo|systemd) /;

const takesCapital = (text: string) => /^[a-z]+ /.test(text) && !PROGRAM.test(text) && (!SUBJECT.test(text) || COMMON_SUBJECT.test(text));

/** The server writes parts of sentences; here each stands by itself: with a capital, a full stop, and times of the reader's. Names keep their letters. */
export function markedSentence(text: string, now = serverNow(), clock: Clock = {}): string {
  const said = markedText(text, now, clock).trim();
  const end = /[.!?…]$/.test(said) ? '' : '.';
  return `${takesCapital(said) ? said.charAt(0).toUpperCase() : said.charAt(0)}${said.slice(1)}${end}`;
}

/** The server marks commands with backticks. */
const MARKED = /`([^`]+)`/g;

/** The same as plain text, for places that cannot show code. */
export const asSentence = (text: string, now = serverNow(), clock: Clock = {}): string => markedSentence(text, now, clock).replace(MARKED, '“$1”');

/** Plain text without a capital or a full stop, for a part of a line. */
export const plainText = (text: string): string => markedText(text).replace(MARKED, '“$1”');

export interface Piece {
  /** `command` can be run as it is; other `code` is a part of one. */
  kind: 'text' | 'code' | 'command';
  text: string;
}

export function piecesOf(marked: string): Piece[] {
  return marked.split(MARKED).map((text, n) => ({ text, kind: n % 2 === 0 ? 'text' : /^(mainstay|[A-Z]{2,}) /.test(text) ? 'command' : 'code' }));
}
