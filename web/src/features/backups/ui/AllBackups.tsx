import { useMemo } from 'react';
import { Stack } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { useNavigate, useParams, useSearch } from '@tanstack/react-router';
import { clustersQuery } from '~/features/clusters';
import { useNow } from '~/shared/lib/now';
import { useTitle } from '~/shared/lib/title';
import { EmptyState } from '~/shared/ui/EmptyState';
import { LinkButton } from '~/shared/ui/LinkButton';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { clean } from '~/search';
import { lanes, olderMayMatch } from '../model';
import { allBackupsQuery, recentBackupsQuery } from '../queries';
import type { BackupsSearch } from '../search';
import { BackupTable } from './BackupTable';
import { DayStrip } from './DayStrip';
import { useOlderBackups } from './useOlderBackups';

const DAYS = 14;

/** The backups of all clusters of a project: a strip that shows which days lack one, and the table. */
export function AllBackups() {
  const { project } = useParams({ from: '/shell/p/$project/backups' });
  const search = useSearch({ from: '/shell/p/$project/backups' });
  const navigate = useNavigate({ from: '/p/$project/backups' });
  useTitle('Backups', project);
  const minute = useNow(60_000);
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  const { kind, cluster } = search;
  // The API lists cancelled backups among the failed ones, and the table tells them apart.
  const status = search.status === 'cancelled' ? 'failed' : search.status;
  const query = useInfiniteQuery(allBackupsQuery(project, clean({ status, kind, cluster })));
  // The strip has its own query, so that the table's filters do not affect it.
  const strip = useQuery(recentBackupsQuery(project, DAYS));
  const { data: clusters } = useQuery(clustersQuery(project));
  const names = useMemo(() => clusters?.items.map((c) => c.name).toSorted() ?? [], [clusters]);
  const change = (part: Partial<BackupsSearch>, replace = true) =>
    void navigate({ search: (before) => clean({ ...before, ...part }), replace });
  // The API does not apply these filters, so older pages are loaded while they may have matches.
  const filtersInBrowser = Boolean(
    search.q || search.storage || search.from || search.until || status === 'failed',
  );
  const all = useOlderBackups(query, (loaded) => filtersInBrowser && olderMayMatch(loaded, search));
  // A long list takes several requests. Meanwhile the strip holds its place with unknown days.
  const hasStrip = names.length > 0 && (!strip.isPending || query.hasNextPage);
  const stripLanes = useMemo(
    () =>
      lanes(
        names,
        strip.data?.items ?? [],
        minute,
        small ? 7 : DAYS,
        strip.data?.loadedAfter ?? Infinity,
      ),
    [names, strip.data, minute, small],
  );
  const filterByDay = (name: string, at: number) => {
    const d = new Date(at);
    const text = `${d.getFullYear()}-${String(d.getMonth() + 1).padStart(2, '0')}-${String(d.getDate()).padStart(2, '0')}`;
    change({ cluster: name, from: text, until: text });
  };
  return (
    <>
      <PageHead title="Backups" />
      <Loaded query={query} things="the backups">
        {() => (
          <Stack gap="md">
            {hasStrip ? (
              <DayStrip project={project} lanes={stripLanes} onDay={filterByDay} />
            ) : null}
            <BackupTable
              project={project}
              backups={all}
              search={search}
              change={change}
              clusters={names}
              onRestore={(b) =>
                void navigate({
                  to: '/p/$project/clusters/$cluster/backups',
                  params: { project, cluster: b.cluster },
                  search: { restore: b.id },
                })
              }
              more={{
                has: query.hasNextPage,
                busy: query.isFetchingNextPage,
                load: () => void query.fetchNextPage(),
              }}
              empty={
                <EmptyState
                  action={<LinkButton to={`/p/${project}/clusters/new`}>Create cluster</LinkButton>}
                >
                  No backups in {project} yet. Each new cluster gets a daily schedule.
                </EmptyState>
              }
            />
          </Stack>
        )}
      </Loaded>
    </>
  );
}
