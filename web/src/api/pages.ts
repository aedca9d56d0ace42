import { versionOf, withVersion } from './version';

type ReadPage<T> = (paging: {
  limit: string;
  cursor?: string;
}) => Promise<{ items: T[]; next?: string | null }>;

/** Follows `next` to the end of a list. The result has the shape of one page, into which events are merged. */
export async function wholeList<T>(
  readPage: ReadPage<T>,
): Promise<{ items: T[]; next: string | null }> {
  const items: T[] = [];
  let cursor: string | undefined;
  // A list is as old as its first page.
  let version: number | undefined;
  do {
    const page = await readPage({ limit: '500', cursor });
    items.push(...page.items);
    version ??= versionOf(page);
    cursor = page.next ?? undefined;
  } while (cursor);
  return withVersion({ items, next: null }, version);
}

/** Returns the items of a whole list. */
export async function allPages<T>(readPage: ReadPage<T>): Promise<T[]> {
  return (await wholeList(readPage)).items;
}

interface Newest<T> {
  items: T[];
  next: string | null;
  /** Everything created after this time is loaded. It is fixed here, because events add older objects to `items`. */
  loadedAfter: number;
}

/** Reads a list, newest first, until it passes the time `since` or has `maxItems` objects. */
export async function newestPages<T extends { created_at: string }>(
  readPage: ReadPage<T>,
  since: number,
  maxItems: number,
): Promise<Newest<T>> {
  const list: Newest<T> = { items: [], next: null, loadedAfter: Infinity };
  let version: number | undefined;
  do {
    const page = await readPage({ limit: '100', cursor: list.next ?? undefined });
    list.items.push(...page.items);
    version ??= versionOf(page);
    list.next = page.next ?? null;
    list.loadedAfter = loadedAfter(list.items, Boolean(page.next));
  } while (list.next && list.loadedAfter >= since && list.items.length < maxItems);
  return withVersion(list, version);
}

/** Returns the time after which a list, newest first, is complete. */
export function loadedAfter(items: readonly { created_at: string }[], hasMore: boolean): number {
  if (!hasMore) return -Infinity;
  const last = items.at(-1);
  return last ? Date.parse(last.created_at) : Infinity;
}
