const ALPHABET = '0123456789abcdefghjkmnpqrstvwxyz';

/** The first ten characters after an ID's prefix are the millisecond in which it was made. */
function madeAt(body: string): string {
  const milliseconds = Array.from(body.slice(0, 10)).reduce((sum, digit) => sum * 32 + ALPHABET.indexOf(digit), 0);
  return new Date(milliseconds).toISOString();
}

const NOUNS: Record<string, string> = { bk: 'backup', gb: 'group backup', rs: 'restore', op: 'operation' };

/** Commands and the values of options need their IDs. */
const COMMAND = /(`[^`]+`|: mainstay .*|--[a-z-]+ \w+)/;

/** An ID with the words that belong to it, as in "safety backup ID of shop". Before the ID of a backup, "restore" is a verb. */
const MENTION = /(?<![^\s(])((?:the|its|safety|previous|final|newest) )?(?:(?:group )?[Bb]ackup |restore (?=rs)|(?:sub-)?operation )?(bk|gb|rs|op)_(\w{26})(?![./]?\w)(?: of (\d{4}-[\dT:.-]+Z)|( of (?:cluster |group )?[a-z][a-z\d-]*))?/g;

/** People know a backup, a restore or an operation by its time. An ID in brackets only repeats what stands before it. */
export function withoutIds(text: string): string {
  const named = (_: string, before = 'the ', prefix = '', body = '', at = madeAt(body), owner = '') => `${before}${NOUNS[prefix]}${owner} from ${at}`;
  return text
    .replace(/ \((?:bk|gb|rs|op)_\w{26}\)/g, '')
    .split(COMMAND)
    .map((part, n) => (n % 2 === 0 ? part.replace(MENTION, named) : part))
    .join('');
}
