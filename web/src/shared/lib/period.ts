import { parse } from './time';

/** A time span that ends now, such as `24h`, or one between two moments. */
export interface Period<R extends string = string> {
  range?: R;
  since?: string;
  until?: string;
}

/** Returns the period as query parameters of the API. The server counts a `range` back from its own clock. */
export function periodQuery({ range, since, until }: Period): { since?: string; until?: string } {
  if (since) return { since, until };
  return range ? { since: `${range} ago` } : {};
}

/** The values of two `datetime-local` inputs as a period, or what is wrong with them. */
export function readPeriod(
  from: string,
  to: string,
  now: number,
): { since: string; until?: string } | { field: 'from' | 'to'; fault: string } {
  const [start, end] = [parse(from), parse(to)];
  // A year that is still being typed, such as 0020, is a valid date too, so times before 1970 are refused.
  if (start === undefined || start < 0 || start >= now)
    return { field: 'from', fault: 'Enter a time in the past.' };
  if (end !== undefined && end <= start)
    return { field: 'to', fault: 'Enter a time after the start.' };
  return {
    since: new Date(start).toISOString(),
    until: end === undefined || end > now ? undefined : new Date(end).toISOString(),
  };
}
