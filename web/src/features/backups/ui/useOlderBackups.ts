import { useEffect, useMemo } from 'react';
import type { InfiniteData, UseInfiniteQueryResult } from '@tanstack/react-query';
import type { Backup } from '~/api/schema';

const MOST_PAGES = 10;

/** Returns the loaded backups, and loads older pages while `needsMore` says so, within a bound. */
export function useOlderBackups(
  query: UseInfiniteQueryResult<InfiniteData<{ items: Backup[] }>>,
  needsMore: (loaded: readonly Backup[]) => boolean,
): Backup[] {
  const { data, hasNextPage, isFetching, isError, fetchNextPage } = query;
  const loaded = useMemo(() => data?.pages.flatMap((p) => p.items) ?? [], [data]);
  const pages = data?.pages.length ?? 0;
  const wanted = hasNextPage && !isFetching && !isError && needsMore(loaded);
  useEffect(() => {
    if (wanted && pages < MOST_PAGES) void fetchNextPage({ cancelRefetch: false });
  }, [wanted, pages, fetchNextPage]);
  return loaded;
}
