import type { Logs } from '~/api/schema';

/** The newest entries that match, oldest first, and how many match in all. */
export type Found = Required<Pick<Logs, 'entries' | 'matches' | 'cursor'>>;

/** Adds what was written since `before`, and keeps the newest `limit` entries. */
export function appended(before: Found, since: Found, limit: number): Found {
  // If the server left some of the new entries out, the old ones would hide that gap.
  const kept = since.matches > since.entries.length ? [] : before.entries;
  return {
    entries: [...kept, ...since.entries].slice(-limit),
    matches: before.matches + since.matches,
    cursor: since.cursor,
  };
}
