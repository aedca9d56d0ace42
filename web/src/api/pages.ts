type ReadPage<T> = (paging: { limit: string; cursor?: string }) => Promise<{ items: T[]; next?: string | null }>;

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
export async function wholeList<T>(page: ReadPage<T>): Promise<{ items: T[]; next: string | null }> {
  return { items: await allPages(page), next: null };
}
