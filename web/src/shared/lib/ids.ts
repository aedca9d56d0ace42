const ALPHABET = '0123456789abcdefghjkmnpqrstvwxyz';

/** The first ten characters after an ID's prefix are the millisecond in which it was made. */
function madeAt(body: string): string {
  const milliseconds = Array.from(body.slice(0, 10)).reduce(
    (sum, digit) => sum * 32 + ALPHABET.indexOf(digit),
    0,
  );
  return new Date(milliseconds).toISOString();
}

/** The ID of a backup, group backup, restore or operation, unless it is a part of a path or the value of an option. */
const ID = /(?<![^\s(])(?<!--[a-z-]+ )(?:bk|gb|rs|op)_(0[0-9a-hjkmnp-tv-z]{25})(?![./]?\w)/g;

/** An ID in brackets only repeats what stands before it. */
const ID_IN_BRACKETS = / \((?:bk|gb|rs|op)_\w{26}\)/g;

/** People know a backup, a restore or an operation by its time, so that takes the place of its ID. */
export const withoutIds = (text: string): string =>
  text.replace(ID_IN_BRACKETS, '').replace(ID, (_, body: string) => `“${madeAt(body)}”`);
