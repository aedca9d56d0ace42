/** Removes the error of binary fractions, by which 1.1 hours would not be a whole number of seconds. */
const rounded = (amount: number) => Number(amount.toPrecision(15));

/** Reads a number with an optional unit. Text that cannot be read is returned as it is. */
function amountOf(text: string, factorOf: (unit: string) => number | undefined): number | string {
  const [, number, unit] =
    /^(\d{1,3}(?: \d{3})+|\d+\.?\d*|\.\d+)\s*([a-z/]*)$/i.exec(text.trim()) ?? [];
  const factor = unit ? factorOf(unit) : 1;
  return number === undefined || factor === undefined
    ? text.trim()
    : rounded(Number(number.replaceAll(' ', '')) * factor);
}

const powerOf = (unit: string) => 'kmgt'.indexOf(unit.charAt(0).toLowerCase()) + 1;

const sizeOf = (text: string, power: number) =>
  amountOf(text, (unit) =>
    /^([kmgt]i?)?b?$/i.test(unit) ? 1024 ** (powerOf(unit) - power) : undefined,
  );

/** `4`, `4Gi` or `512 MB`, in powers of 1024 as plans count. */
export const gigabytesOf = (text: string) => sizeOf(text, 3);

export const bytesOf = (text: string) => sizeOf(text, 0);

/** `20`, `20MB/s` or `512KiB/s`. `20Mb/s` and `20M` are not read, because they may mean megabits. */
export const megabytesPerSecondOf = (text: string) =>
  amountOf(text, (unit) =>
    /^[kKmMgG]i?B(\/s)?$/.test(unit)
      ? (unit.includes('i') ? 1024 : 1000) ** powerOf(unit) / 1e6
      : undefined,
  );

const TIME_UNITS: [names: RegExp, seconds: number][] = [
  [/^ms$/, 0.001],
  [/^(s|secs?|seconds?)$/, 1],
  [/^(m|mins?|minutes?)$/, 60],
  [/^(h|hrs?|hours?)$/, 3600],
  [/^(d|days?)$/, 86_400],
  [/^(w|weeks?)$/, 604_800],
];

function durationOf(text: string, secondsPerUnit: number): number | string {
  const factorOf = (unit: string) => {
    // `M` may mean months.
    const seconds = TIME_UNITS.find(
      ([names]) => unit !== 'M' && names.test(unit.toLowerCase()),
    )?.[1];
    return seconds && seconds / secondsPerUnit;
  };
  const parts = text.split(/(?<=[a-z])\s*(?=\d+\s*[a-z])/i).map((part) => amountOf(part, factorOf));
  return parts.every((part) => typeof part === 'number')
    ? rounded(parts.reduce((sum, part) => sum + part, 0))
    : text.trim();
}

/** `30`, `500ms`, `5 min` or `1h 30m`. */
export const secondsOf = (text: string) => durationOf(text, 1);

export const minutesOf = (text: string) => durationOf(text, 60);

export const daysIn = (text: string) => durationOf(text, 86_400);

export const percentOf = (text: string) => amountOf(text.replace(/%\s*$/, ''), () => undefined);

/** Whether something was typed that could not be read. */
export const isUnreadable = (amount: number | string): boolean =>
  typeof amount === 'string' && amount !== '';
