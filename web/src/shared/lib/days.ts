import { daysIn } from './amounts';

/** Whole days as people write them, `14`, `14 days`, `2w` or `48h`; what is no number of days stays what it is. */
export function daysOf(text: string): number | string {
  const [, years] = /^(\d{1,6})\s*(?:y|years?)$/i.exec(text.trim()) ?? [];
  const days = years === undefined ? daysIn(text) : Number(years) * 365;
  return Number.isSafeInteger(days) ? days : text.trim();
}
