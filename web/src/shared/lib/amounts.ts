/** Reads a number with an optional unit. Text that cannot be read is returned as it is. */
function amountOf(text: string, factorOf: (unit: string) => number | undefined): number | string {
  const [, number, unit] = /^(\d+\.?\d*|\.\d+)\s*([a-z/]*)$/i.exec(text.trim()) ?? [];
  const factor = unit ? factorOf(unit) : 1;
  return number === undefined || factor === undefined ? text.trim() : Number(number) * factor;
}

const powerOf = (unit: string) => 'kmgt'.indexOf(unit.charAt(0).toLowerCase()) + 1;

const sizeOf = (text: string, power: number) => amountOf(text, (unit) => (/^([kmgt]i?)?b?$/i.test(unit) ? 1024 ** (powerOf(unit) - power) : undefined));

/** `4`, `4Gi` or `512 MB`, in powers of 1024 as plans count. */
export const gigabytesOf = (text: string) => sizeOf(text, 3);

export const bytesOf = (text: string) => sizeOf(text, 0);

/** `20`, `20MB/s` or `512KiB/s`. `20Mb/s` is not read, because it may mean megabits. */
export const megabytesPerSecondOf = (text: string) => amountOf(text, (unit) => (/^[kKmMgG]i?B?(\/s)?$/.test(unit) ? (unit.includes('i') ? 1024 : 1000) ** powerOf(unit) / 1e6 : undefined));

const TIME_UNITS: [names: RegExp, seconds: number][] = [
  [/^ms$/, 0.001],
  [/^(s|secs?|seconds?)$/, 1],
  [/^(m|mins?|minutes?)$/, 60],
  [/^(h|hours?)$/, 3600],
  [/^(d|days?)$/, 86_400],
];

function durationOf(text: string, secondsPerUnit: number): number | string {
  return amountOf(text, (unit) => {
    const seconds = TIME_UNITS.find(([names]) => names.test(unit))?.[1];
    return seconds && seconds / secondsPerUnit;
  });
}

/** `30`, `500ms` or `5 min`. */
export const secondsOf = (text: string) => durationOf(text, 1);

export const minutesOf = (text: string) => durationOf(text, 60);

export const percentOf = (text: string) => amountOf(text.replace(/%\s*$/, ''), () => undefined);

/** Whether something was typed that could not be read. */
export const isUnreadable = (amount: number | string): boolean => typeof amount === 'string' && amount !== '';
