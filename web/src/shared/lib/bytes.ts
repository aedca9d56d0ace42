const UNITS = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'];

/** Formats a size in powers of 1000, with about three digits: 980 B, 1.2 MB, 12.4 GB. */
export const bytes = (value: number): string => inUnits(value, 1000);

/** Formats memory and disk sizes in powers of 1024, as engines and plans count them, so that a plan with "2GB" shows as 2 GB. */
export const engineBytes = (value: number): string => inUnits(value, 1024);

function inUnits(value: number, thousand: number): string {
  let n = Math.abs(value);
  let unit = 0;
  // 999.6 kB is 1 MB, not "1000 kB".
  while (unit < UNITS.length - 1 && n >= thousand - 0.5) {
    n /= thousand;
    unit += 1;
  }
  const text = unit === 0 || n >= 99.95 ? n.toFixed(0) : n.toFixed(1).replace(/\.0$/, '');
  return `${value < 0 ? '−' : ''}${text} ${UNITS[unit]}`;
}

/** Formats a size without rounding, for a tooltip: 12,412,345,678 bytes. */
export function exactBytes(value: number): string {
  return `${new Intl.NumberFormat('en').format(value)} ${value === 1 ? 'byte' : 'bytes'}`;
}

export function count(n: number, one: string, many = `${one}s`): string {
  return `${new Intl.NumberFormat('en').format(n)} ${n === 1 ? one : many}`;
}

/** Formats a percentage as a whole number. Only a value between 0 % and 1 % gets one decimal. */
export function percent(value: number): string {
  return `${value > 0 && value < 1 ? value.toFixed(1) : Math.round(value)} %`;
}
