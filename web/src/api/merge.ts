// Merges responses and events into the query cache. They arrive in any order, so each has a version
// from the server, and the state with the higher version wins.

import type { Query, QueryClient, QueryFunctionContext } from '@tanstack/react-query';
import { isPlan, isStreamed, keys } from './keys';
import { versionOf } from './version';

/** The new state of an object. `noun` is its kind in the singular, such as `cluster` or `backup`. */
export interface Change {
  version: number;
  noun: string;
  id: string;
  action: 'put' | 'remove';
  object?: unknown;
}

interface Item {
  id: string;
}

interface Page {
  items: Item[];
}

/** A change is remembered for longer than any response takes. */
const HISTORY_MS = 10 * 60_000;

/** What is known about the changes of one project. */
interface History {
  /** The newest change of each object, in the order of their arrival. */
  changes: Map<string, Change & { receivedAt: number }>;
  /** The highest version that has arrived. A request that starts now gets a state at least as new. */
  newestVersion: number;
  /** The stream may have missed changes up to this version. */
  missedUntil: number;
}

const histories = new WeakMap<QueryClient, Map<unknown, History>>();
/** The version of the response from which each query has its data. */
const queryVersions = new WeakMap<Query, number>();

function historyOf(client: QueryClient, project: unknown): History {
  const projects = histories.get(client) ?? new Map<unknown, History>();
  const history = projects.get(project) ?? { changes: new Map(), newestVersion: 0, missedUntil: 0 };
  histories.set(client, projects.set(project, history));
  return history;
}

/** Writes each change into the cached queries that show its object, unless they have a newer state. */
export function mergeChanges(client: QueryClient, project: string, changes: Iterable<Change>) {
  const history = historyOf(client, project);
  for (const change of changes) {
    if (!remember(history, change)) continue;
    const queries = client.getQueryCache().findAll({ queryKey: [project, `${change.noun}s`] });
    for (const query of queries) {
      const { queryKey, state } = query;
      const hasNewerState = (queryVersions.get(query) ?? 0) > change.version;
      if (!isStreamed(queryKey) || state.data === undefined || hasNewerState) continue;
      const data = withChange(query, state.data, change);
      if (data === undefined) void client.invalidateQueries({ queryKey, exact: true });
      else if (data !== state.data) {
        client.setQueryData(queryKey, data);
        // A write marks the query as fresh, but one change does not make up for the missed ones.
        if (state.isInvalidated) query.invalidate();
      }
    }
  }
}

/** Merges the object that a mutation has returned. It must be the response body itself, which has the version. */
export function mergeResponse(client: QueryClient, project: string, noun: string, object: Item) {
  const version = versionOf(object);
  if (version === undefined) refetchStreamed(client, keys.all(project, `${noun}s`));
  else mergeChanges(client, project, [{ version, noun, id: object.id, action: 'put', object }]);
}

/** Runs a query's request, and adds the changes that are newer than its response. It is the `persister` of all queries. */
export async function fetchAndMerge<T>(
  request: (context: QueryFunctionContext) => T | Promise<T>,
  context: QueryFunctionContext,
  query: Query,
): Promise<T> {
  const { client, queryKey } = context;
  const fetchAgain = () => fetchAndMerge(request, context, query);
  const history = historyOf(client, queryKey[0]);
  const { newestVersion, missedUntil } = history;
  const before = query.state;
  let data: unknown = await request(context);
  // An invalidation does not restart a query's first request, whose response may be too old.
  const isOutdated = query.state.isInvalidated && !before.isInvalidated;
  if (isOutdated && before.data === undefined) return fetchAgain();
  if (!isStreamed(queryKey)) return data as T;

  // A further page leaves the earlier pages as old as they were.
  const version = before.fetchMeta?.fetchMore
    ? (queryVersions.get(query) ?? 0)
    : (versionOf(pagesOf(data)?.[0] ?? data) ?? newestVersion);
  const hasMissedChanges = history.missedUntil !== missedUntil && history.missedUntil > version;
  if (hasMissedChanges && !before.fetchMeta?.fetchMore) return fetchAgain();
  for (const change of history.changes.values()) {
    if (`${change.noun}s` !== queryKey[1] || change.version < version) continue;
    const changed = withChange(query, data, change);
    if (changed === undefined && change.version > newestVersion) return fetchAgain();
    data = changed ?? data;
  }
  queryVersions.set(query, version);
  return data as T;
}

/** Fetches the queries again that are older than `version`, up to which the stream may have missed changes. */
export function refetchOlderThan(client: QueryClient, project: string, version: number) {
  const history = historyOf(client, project);
  history.missedUntil = version;
  history.newestVersion = Math.max(history.newestVersion, version);
  // `fetchAndMerge` checks the responses of running requests.
  const isOlder = (query: Query) =>
    query.state.data !== undefined && (queryVersions.get(query) ?? 0) < version;
  refetchStreamed(client, [project], isOlder);
}

/** Fetches the queries below `queryKey` again that rely on events. */
export function refetchStreamed(
  client: QueryClient,
  queryKey: readonly unknown[],
  filter: (query: Query) => boolean = () => true,
) {
  const predicate = (query: Query) => isStreamed(query.queryKey) && filter(query);
  void client.invalidateQueries({ queryKey, predicate });
}

/** Forgets the project's versions, which may be those of another server process, and fetches its data again. */
export function resetProject(client: QueryClient, project: string) {
  histories.get(client)?.delete(project);
  const predicate = (query: Query) => !isPlan(query.queryKey);
  void client.invalidateQueries({ queryKey: [project], predicate });
}

/** Adds the change to the history. Returns false if a newer one of its object is known. */
function remember(history: History, change: Change): boolean {
  const key = `${change.noun} ${change.id}`;
  if ((history.changes.get(key)?.version ?? 0) > change.version) return false;
  const now = Date.now();
  history.changes.delete(key);
  history.changes.set(key, { ...change, receivedAt: now });
  history.newestVersion = Math.max(history.newestVersion, change.version);
  for (const [oldKey, { receivedAt }] of history.changes) {
    if (now - receivedAt < HISTORY_MS) break;
    history.changes.delete(oldKey);
  }
  return true;
}

/** Returns the query's data after the change, or `undefined` if only the server can tell. */
function withChange({ queryKey, meta }: Query, data: unknown, change: Change): unknown {
  const [, , shape, filters] = queryKey;
  const object = change.action === 'put' ? (change.object as Item) : undefined;
  if (shape === 'detail') return (data as Item).id === change.id ? object : data;

  const isFiltered = Object.keys(filters ?? {}).length > 0;
  if (object && isFiltered && !meta?.belongs) return undefined;
  const belongs = object !== undefined && (meta?.belongs?.(object as never) ?? true);
  const pages = pagesOf(data) ?? [data as Page];
  const isChanged = (item: Item) => item.id === change.id;
  const isListed = pages.some((page) => page.items.some(isChanged));
  if (!belongs && !isListed) return data;

  const changedItems = (items: Item[], pageNumber: number) => {
    if (!belongs) return items.filter((item) => !isChanged(item));
    if (isListed) return items.map((item) => (isChanged(item) ? object : item));
    // The server lists new objects first.
    return pageNumber === 0 ? [object, ...items].slice(0, meta?.most) : items;
  };
  const changed = pages.map((page, n) => ({ ...page, items: changedItems(page.items, n) }));
  return pagesOf(data) ? { ...(data as object), pages: changed } : changed[0];
}

/** Returns the pages of an infinite query's data. */
const pagesOf = (data: unknown) => (data as { pages?: Page[] }).pages;
