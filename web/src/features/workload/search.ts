import { clean, oneOf, period, text, type RecentPeriod } from '~/search';

export interface ActivitySearch extends RecentPeriod {
  /** Sessions where it is not said. */
  view?: 'queries' | 'indexes' | 'largest';
  /** The ID of the top query that is open. */
  query?: string;
}

export const activitySearch = (raw: Record<string, unknown>): ActivitySearch =>
  clean({
    ...period(raw),
    view: oneOf(raw['view'], ['queries', 'indexes', 'largest'] as const),
    query: text(raw['query']),
  });
