import { InfiniteQueryObserver, QueryObserver } from '@tanstack/react-query';
import { expect, it } from 'vitest';
import { keys } from './keys';
import { mergeChanges, mergeResponse, refetchOlderThan, type Change } from './merge';
import { createQueryClient } from './queryClient';
import { withVersion } from './version';

const put = (
  version: number,
  object: { id: string; status?: string; cluster?: string },
  noun = 'backup',
): Change => ({
  version,
  noun,
  id: object.id,
  action: 'put',
  object,
});

it('changes an object wherever it is shown, and only there', () => {
  const client = createQueryClient();
  client.setQueryData(keys.detail('p', 'clusters', 'shop'), { id: 'cl_1', status: 'running' });
  client.setQueryData(keys.detail('p', 'clusters', 'cache'), { id: 'cl_2', status: 'running' });
  client.setQueryData(keys.list('p', 'clusters'), {
    items: [{ id: 'cl_2' }, { id: 'cl_1', status: 'running' }],
    next: null,
  });
  mergeChanges(client, 'p', [put(1, { id: 'cl_1', status: 'degraded' }, 'cluster')]);
  expect(client.getQueryData(keys.detail('p', 'clusters', 'shop'))).toMatchObject({
    status: 'degraded',
  });
  expect(client.getQueryData(keys.detail('p', 'clusters', 'cache'))).toMatchObject({
    status: 'running',
  });
  expect(client.getQueryData(keys.list('p', 'clusters'))).toEqual({
    items: [{ id: 'cl_2' }, { id: 'cl_1', status: 'degraded' }],
    next: null,
  });
});

it('adds a new object once, at the start of the first page, and removes a deleted one', () => {
  const client = createQueryClient();
  const key = keys.list('p', 'backups', { pages: true });
  client.getQueryCache().build(client, { queryKey: key, meta: { belongs: () => true } });
  client.setQueryData(key, {
    pages: [{ items: [{ id: 'b2' }] }, { items: [{ id: 'b1' }] }],
    pageParams: [],
  });
  mergeChanges(client, 'p', [put(1, { id: 'b3' }), put(2, { id: 'b1', status: 'failed' })]);
  mergeChanges(client, 'p', [
    put(3, { id: 'b3', status: 'completed' }),
    { version: 4, noun: 'backup', id: 'b2', action: 'remove' },
  ]);
  expect(client.getQueryData(key)).toMatchObject({
    pages: [
      { items: [{ id: 'b3', status: 'completed' }] },
      { items: [{ id: 'b1', status: 'failed' }] },
    ],
  });
});

it('adds only matching objects to a filtered list', () => {
  const client = createQueryClient();
  const key = keys.list('p', 'backups', { cluster: 'shop' });
  client.getQueryCache().build(client, {
    queryKey: key,
    meta: { belongs: (b: { cluster: string }) => b.cluster === 'shop' },
  });
  client.setQueryData(key, { items: [], next: null });
  mergeChanges(client, 'p', [
    put(1, { id: 'b1', cluster: 'shop' }),
    put(2, { id: 'b2', cluster: 'cache' }),
  ]);
  expect(client.getQueryData(key)).toEqual({ items: [{ id: 'b1', cluster: 'shop' }], next: null });
});

it('limits the length of a list', () => {
  const client = createQueryClient();
  const key = keys.list('p', 'operations', { recent: true });
  client.getQueryCache().build(client, { queryKey: key, meta: { belongs: () => true, most: 2 } });
  client.setQueryData(key, { items: [{ id: 'o1' }], next: null });
  mergeChanges(client, 'p', [put(1, { id: 'o2' }, 'operation'), put(2, { id: 'o3' }, 'operation')]);
  expect(client.getQueryData(key)).toEqual({ items: [{ id: 'o3' }, { id: 'o2' }], next: null });
});

const remove = (version: number, id: string): Change => ({
  version,
  noun: 'backup',
  id,
  action: 'remove',
});
const backup = (id: string, status: string) => ({ id, status });

/** Shows a query whose requests the test answers, each with a version. */
function show(queryKey: readonly unknown[] = keys.list('p', 'backups')) {
  const client = createQueryClient();
  const waiting: ((body: object) => void)[] = [];
  const queryFn = () => new Promise<object>((resolve) => waiting.push(resolve));
  new QueryObserver(client, { queryKey, queryFn }).subscribe(() => undefined);
  const respond = async (version: number, body: object) => {
    await expect.poll(() => waiting.length).toBe(1);
    waiting.pop()?.(withVersion(body, version));
    await new Promise((resolve) => setTimeout(resolve));
  };
  return { client, waiting, respond, data: () => client.getQueryData(queryKey) };
}

it('keeps events that have overtaken a response', async () => {
  const { client, respond, data } = show();
  mergeChanges(client, 'p', [put(6, backup('b2', 'completed')), remove(7, 'b1')]);
  await respond(5, { items: [backup('b2', 'running'), backup('b1', 'completed')] });
  expect(data()).toEqual({ items: [backup('b2', 'completed')] });
});

it('keeps a response that has overtaken events', async () => {
  const { client, respond, data } = show();
  mergeChanges(client, 'p', [put(2, backup('b2', 'queued'))]);
  await respond(5, { items: [backup('b2', 'completed')] });
  mergeChanges(client, 'p', [put(3, backup('b2', 'running')), put(4, backup('b1', 'deleting'))]);
  expect(data()).toEqual({ items: [backup('b2', 'completed')] });
});

it('orders the response of a mutation among the events', async () => {
  const { client, respond, data } = show();
  await respond(1, { items: [] });
  mergeChanges(client, 'p', [put(4, backup('b1', 'completed')), remove(5, 'b2')]);
  mergeResponse(client, 'p', 'backup', withVersion(backup('b1', 'queued'), 2));
  mergeResponse(client, 'p', 'backup', withVersion(backup('b2', 'deleting'), 3));
  expect(data()).toEqual({ items: [backup('b1', 'completed')] });
  mergeResponse(client, 'p', 'backup', withVersion(backup('b1', 'deleting'), 7));
  mergeChanges(client, 'p', [put(6, backup('b1', 'completed'))]);
  expect(data()).toEqual({ items: [backup('b1', 'deleting')] });
});

it('asks the server when a response has no version', async () => {
  const { client, respond, data } = show();
  await respond(1, { items: [] });
  mergeResponse(client, 'p', 'backup', backup('b1', 'queued'));
  expect(data()).toEqual({ items: [] });
  await respond(2, { items: [backup('b1', 'completed')] });
});

it('asks again for an object that was deleted during its request', async () => {
  const { client, respond, data, waiting } = show(keys.detail('p', 'backups', 'b1'));
  mergeChanges(client, 'p', [remove(2, 'b1')]);
  await respond(1, backup('b1', 'completed'));
  expect([data(), waiting.length]).toEqual([undefined, 1]);
});

it('asks again only for what is older than a gap in the stream', async () => {
  const { client, respond, data, waiting } = show();
  refetchOlderThan(client, 'p', 2);
  await respond(1, { items: [backup('b1', 'running')] });
  expect(data()).toBeUndefined();
  await respond(4, { items: [] });
  refetchOlderThan(client, 'p', 3);
  expect(waiting).toEqual([]);
  refetchOlderThan(client, 'p', 5);
  expect(waiting).toHaveLength(1);
});

it('repeats a first request that was invalidated', async () => {
  const { client, respond, data } = show(keys.part('p', 'clusters', 'shop', 'settings'));
  void client.invalidateQueries();
  await respond(1, { workers: 1 });
  await respond(2, { workers: 2 });
  expect(data()).toEqual({ workers: 2 });
});

it('keeps a change that arrives while the next page loads', async () => {
  const client = createQueryClient();
  const observer = new InfiniteQueryObserver(client, {
    queryKey: keys.list('p', 'backups'),
    initialPageParam: 1,
    getNextPageParam: () => 2,
    queryFn: ({ pageParam }) => {
      if (pageParam === 2) mergeChanges(client, 'p', [put(15, backup('b1', 'completed'))]);
      return withVersion({ items: [backup(`b${pageParam}`, 'running')] }, pageParam * 10);
    },
  });
  await observer.refetch();
  const { data } = await observer.fetchNextPage();
  const items = data?.pages.flatMap((page) => page.items);
  expect(items).toEqual([backup('b1', 'completed'), backup('b2', 'running')]);
});
