const ALPHABET = '0123456789abcdefghjkmnpqrstvwxyz';

/** The first ten characters after an ID's prefix are the millisecond in which it was made. */
function madeAt(body: string): string {
  const milliseconds = Array.from(body.slice(0, 10)).reduce((sum, digit) => sum * 32 + ALPHABET.indexOf(digit), 0);
  return new Date(milliseconds).toISOString();
}

/** People know a backup by its time. An ID in brackets only repeats what stands before it, and commands keep their IDs. */
export function withoutIds(text: string): string {
  return text
    .replace(/ \((?:op|bk)_\w{26}\)/g, '')
    .replace(/(?<![-\w])(safety |previous )?backup bk_(\w{26})(?: of (\d{4}-[\dT:.-]+Z)|( of [a-z][a-z\d-]*))?/g, (_, adjective?: string, body = '', at?: string, cluster = '') => `${adjective ?? 'the '}backup${cluster} from ${at ?? madeAt(body)}`);
}
