import { clean, oneOf, period, type RecentPeriod } from '~/search';

export interface ActivitySearch extends RecentPeriod {
  /** Sessions where it is not said. */
  view?: 'queries' | 'largest';
}

export const activitySearch = (raw: Record<string, unknown>): ActivitySearch => clean({ ...period(raw), view: oneOf(raw['view'], ['queries', 'largest'] as const) });
