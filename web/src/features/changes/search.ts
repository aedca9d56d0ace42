import { clean, period, text, type RecentPeriod } from '~/search';

export interface ChangesSearch extends RecentPeriod {
  table?: string;
  /** Whether only notable changes are listed. `isNotableOnly` has the default. */
  notable?: boolean;
  /** The ID of the change whose drawer is open. */
  change?: string;
}

export const changesSearch = (raw: Record<string, unknown>): ChangesSearch =>
  clean({
    ...period(raw),
    table: text(raw['table']),
    notable: typeof raw['notable'] === 'boolean' ? raw['notable'] : undefined,
    change: text(raw['change'], 60),
  });
