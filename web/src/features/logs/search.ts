import { clean, oneOf, period, text, type RecentPeriod } from '~/search';

export interface LogsSearch extends RecentPeriod {
  node?: string;
  q?: string;
  severity?: 'warning' | 'error';
  slow?: true;
}

export function logsSearch(raw: Record<string, unknown>): LogsSearch {
  return clean({
    ...period(raw),
    node: text(raw['node'], 60),
    q: text(raw['q']),
    severity: oneOf(raw['severity'], ['warning', 'error'] as const),
    slow: raw['slow'] === true || undefined,
  });
}
