import type { QueryClient, QueryMeta } from '@tanstack/react-query';

/** An event from the server's stream. `noun` is the kind of the object in the singular, such as `cluster` or `backup`. */
export interface Change {
  seq: number;
  noun: string;
  id: string;
  action: 'put' | 'remove';
  object?: unknown;
}

interface Thing {
  id: string;
}

interface Page {
  items: Thing[];
  next?: string | null;
}

const isPage = (data: unknown): data is Page =>
  typeof data === 'object' && data !== null && Array.isArray((data as Page).items);
const isPages = (data: unknown): data is { pages: Page[] } =>
  typeof data === 'object' && data !== null && Array.isArray((data as { pages?: unknown }).pages);

/** Replaces the object in `items`, or adds it at the start, where the server lists new ones. Unless it `belongs`, it is removed. */
function put(items: Thing[], object: Thing, belongs: boolean): Thing[] {
  const at = items.findIndex((i) => i.id === object.id);
  if (!belongs) return at < 0 ? items : items.filter((i) => i.id !== object.id);
  if (at < 0) return [object, ...items];
  return items.with(at, object);
}

/** Applies `edit` to the items of a single page, or of each page of an infinite query. `first` is true for the first page. */
function onPages(data: unknown, edit: (items: Thing[], first: boolean) => Thing[]): unknown {
  if (isPage(data)) return { ...data, items: edit(data.items, true) };
  if (!isPages(data)) return data;
  return {
    ...data,
    pages: data.pages.map((page, n) => ({ ...page, items: edit(page.items, n === 0) })),
  };
}

function has(data: unknown, id: string): boolean {
  if (isPage(data)) return data.items.some((i) => i.id === id);
  return isPages(data) && data.pages.some((p) => p.items.some((i) => i.id === id));
}

/**
 * Writes the changes into each cached query that shows their objects: a single object, or a list that has it or should have it. Only
 * the last change of each object counts. A query's key is `[project, plural noun, 'one' or 'list', ...]`; see `keys.ts`.
 */
export function apply(client: QueryClient, project: string, changes: readonly Change[]) {
  const last = new Map<string, Change>();
  for (const change of changes) last.set(`${change.noun} ${change.id}`, change);
  for (const change of last.values()) {
    for (const query of client
      .getQueryCache()
      .findAll({ queryKey: [project, `${change.noun}s`] })) {
      const [, , shape] = query.queryKey;
      const write = () => {
        if (query.state.data === undefined) return;
        if (shape === 'one') updateObject(client, query.queryKey, query.state.data, change);
        else if (shape === 'list')
          updateList(client, query.queryKey, query.state.data, change, query.meta);
      };
      // A running request may return older data and overwrite the change, so the change is written again after it.
      if (query.state.fetchStatus !== 'idle') query.promise?.then(write, () => undefined);
      write();
    }
  }
}

function updateObject(client: QueryClient, key: readonly unknown[], data: unknown, change: Change) {
  if ((data as Thing).id !== change.id) return;
  if (change.action === 'remove') void client.invalidateQueries({ queryKey: key });
  else client.setQueryData(key, change.object);
}

/**
 * Applies a change to a cached list. `belongs` says whether an object matches the list's filters, which are the fourth part of its
 * key. A filtered list without `belongs` is fetched again. `most` limits the length of a page.
 */
function updateList(
  client: QueryClient,
  key: readonly unknown[],
  data: unknown,
  change: Change,
  { belongs, most }: QueryMeta = {},
) {
  const { id, action } = change;
  if (action === 'remove') {
    if (has(data, id))
      client.setQueryData(
        key,
        onPages(data, (items) => items.filter((i) => i.id !== id)),
      );
    return;
  }
  const object = change.object as Thing;
  const filtered = Object.keys((key[3] as object | undefined) ?? {}).length > 0;
  if (filtered && !belongs) {
    void client.invalidateQueries({ queryKey: key });
    return;
  }
  const fits = belongs ? belongs(object as never) : true;
  const isInList = has(data, id);
  client.setQueryData(
    key,
    onPages(data, (items, first) => {
      const isOnPage = items.some((i) => i.id === id);
      return isOnPage || (first && !isInList) ? put(items, object, fits).slice(0, most) : items;
    }),
  );
}
