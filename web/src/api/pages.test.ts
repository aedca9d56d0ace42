import { QueryClient } from '@tanstack/react-query';
import { expect, it } from 'vitest';
import { keys } from './keys';
import { mergeChanges } from './merge';
import { newestPages } from './pages';

const backup = (at: number) => ({ id: `b${at}`, created_at: new Date(at).toISOString() });
/** Created at the times 450 down to 1. */
const all = Array.from({ length: 450 }, (_, n) => backup(450 - n));

async function page({ limit, cursor = '0' }: { limit: string; cursor?: string }) {
  const end = Number(cursor) + Number(limit);
  return { items: all.slice(Number(cursor), end), next: end < all.length ? String(end) : null };
}

it('reads until it has passed the time, and no further', async () => {
  expect((await newestPages(page, 352, 1000)).items).toHaveLength(100);
  // The next page may begin with another object of the same time.
  expect((await newestPages(page, 351, 1000)).items).toHaveLength(200);
  expect(await newestPages(page, 0, 1000)).toEqual({
    items: all,
    next: null,
    loadedAfter: -Infinity,
  });
});

it('stops at the bound, and keeps how far it read when an event brings an older object', async () => {
  const client = new QueryClient();
  const key = keys.list('p', 'backups');
  client.setQueryData(key, await newestPages(page, 0, 200));
  mergeChanges(client, 'p', [
    { version: 1, noun: 'backup', id: 'b1', action: 'put', object: backup(1) },
  ]);
  expect(client.getQueryData(key)).toEqual({
    items: [backup(1), ...all.slice(0, 200)],
    next: '200',
    loadedAfter: 251,
  });
});
