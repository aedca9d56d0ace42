import { infiniteQueryOptions, useMutation } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { keys } from '~/api/keys';
import { polled } from '~/api/polling';

const NOUN = 'audit';

export interface AuditFilters {
  actor?: string;
  action?: string;
  object?: string;
  result?: string;
  since?: string;
  until?: string;
}

/** The pages of the project's audit log, or with `isWhole` those of the whole installation. */
export const auditQuery = (project: string, filters: AuditFilters, isWhole: boolean) =>
  infiniteQueryOptions({
    queryKey: keys.list(project, NOUN, { ...filters, isWhole }),
    queryFn: ({ pageParam }) =>
      readBody(
        api.GET('/api/v1/audit', {
          params: {
            query: {
              project: isWhole ? undefined : project,
              limit: '100',
              ...filters,
              ...(pageParam ? { cursor: pageParam } : {}),
            },
          },
        }),
      ),
    initialPageParam: '',
    getNextPageParam: (page) => page.next ?? undefined,
    ...polled(10_000),
    retry: false,
  });

/**
 * Returns the URL from which the browser downloads the entries that match the filters. Without a project, an administrator gets all
 * entries.
 */
export function exportAddress(
  project: string | undefined,
  filters: AuditFilters,
  format: 'csv' | 'json',
): string {
  const given = Object.entries({ project, format, ...filters }).filter(
    (pair): pair is [string, string] => Boolean(pair[1]),
  );
  return `/api/v1/audit/export?${new URLSearchParams(given).toString()}`;
}

/** Verifies the audit log. Each entry holds the hash of the previous one, so a change that was made outside Mainstay is detected. */
export function useVerifyAudit(project: string) {
  return useMutation({
    mutationFn: () =>
      readBody(api.POST('/api/v1/audit/verify', { params: { query: { project } } })),
  });
}
