/** Measures text in terminal cells, and replaces the characters that would control the terminal. */

/** Two cells: ideographs, kana, hangul, full-width forms, emoji. */
const WIDE =
  /[\u1100-\u115f\u2e80-\u303e\u3041-\u33ff\u3400-\u4dbf\u4e00-\u9fff\ua000-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{1f300}-\u{1f64f}\u{1f900}-\u{1f9ff}\u{20000}-\u{3fffd}]/u;
/** Combining marks and zero-width characters, which take no cell. */
const NONE = /\p{Mn}|\p{Me}|[\u200b-\u200d]|[\u{fe00}-\u{fe0f}]/u;
/** Control characters, marks that change the direction of text, and the byte order mark. */
// oxlint-disable-next-line no-control-regex
const STEERS = /[\u0000-\u001f\u007f-\u009f\u200e\u200f\u202a-\u202e\u2066-\u2069\ufeff]/gu;

export function widthOf(character: string): number {
  if (NONE.test(character)) return 0;
  return WIDE.test(character) ? 2 : 1;
}

export function width(text: string): number {
  let all = 0;
  for (const character of text) all += widthOf(character);
  return all;
}

/** Puts U+FFFD in place of each character of `STEERS`, including line ends, so that the text cannot control the terminal. */
export function clean(text: string): string {
  return text.replace(STEERS, '\ufffd');
}

/** Like `clean`, but writes line ends and tabs as `\n`, `\r` and `\t`. Backslashes are doubled where they would look like such an escape. */
export function cell(text: string): string {
  const doubled = text.replace(/(\\+)([nrt\n\r\t]?)/g, (all, run: string, next: string) =>
    next ? run + all : all,
  );
  return clean(doubled.replaceAll('\n', '\\n').replaceAll('\r', '\\r').replaceAll('\t', '\\t'));
}

/** Splits the text into lines and cleans each. A tab becomes four spaces. */
export function lines(text: string): string[] {
  return text.split(/\r\n|\n|\r/).map((line) => clean(line.replaceAll('\t', '    ')));
}
