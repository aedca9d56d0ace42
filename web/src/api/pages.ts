type ReadPage<T> = (paging: {
  limit: string;
  cursor?: string;
}) => Promise<{ items: T[]; next?: string | null }>;

/** Follows `next` to the end of a list. */
export async function allPages<T>(page: ReadPage<T>): Promise<T[]> {
  const all: T[] = [];
  let cursor: string | undefined;
  do {
    const { items, next } = await page({ limit: '500', cursor });
    all.push(...items);
    cursor = next ?? undefined;
  } while (cursor);
  return all;
}

/** Returns a whole list in the shape of one page, which is the shape that live changes are merged into. */
export async function wholeList<T>(
  page: ReadPage<T>,
): Promise<{ items: T[]; next: string | null }> {
  return { items: await allPages(page), next: null };
}

interface Newest<T> {
  items: T[];
  next: string | null;
  /** Everything created after this time is loaded. It is fixed here, because events add older objects to `items`. */
  loadedAfter: number;
}

/** Reads a list, newest first, until it passes the time `since` or has `most` objects. */
export async function newestPages<T extends { created_at: string }>(
  page: ReadPage<T>,
  since: number,
  most: number,
): Promise<Newest<T>> {
  const list: Newest<T> = { items: [], next: null, loadedAfter: Infinity };
  do {
    const { items, next } = await page({ limit: '100', cursor: list.next ?? undefined });
    list.items.push(...items);
    list.next = next ?? null;
    list.loadedAfter = loadedAfter(list.items, Boolean(next));
  } while (list.next && list.loadedAfter >= since && list.items.length < most);
  return list;
}

/** The time after which a list, newest first, lacks nothing. */
export function loadedAfter(items: readonly { created_at: string }[], hasMore: boolean): number {
  if (!hasMore) return -Infinity;
  const last = items.at(-1);
  return last ? Date.parse(last.created_at) : Infinity;
}
