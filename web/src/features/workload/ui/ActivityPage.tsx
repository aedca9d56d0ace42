import { lazy, Suspense } from 'react';
import { Stack, Text } from '@mantine/core';
import { useNavigate, useSearch } from '@tanstack/react-router';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { isSharded } from '~/shared/lib/nodes';
import { useMay } from '~/shared/lib/role';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Waiting } from '~/shared/ui/Skeletons';
import { clean } from '~/search';
import type { ActivitySearch } from '../search';
import { Indexes } from './Indexes';
import { Largest } from './Largest';
import { Sessions } from './Sessions';
import { TopQueries } from './TopQueries';

/** Loaded on demand, because it needs the chart library. */
const QueryDetail = lazy(async () => ({ default: (await import('./QueryDetail')).QueryDetail }));

/** The pages for finding out why a cluster is slow: sessions, top queries, index advice, and the largest tables or keys. `ClusterTabs` has their tabs. */
export function ActivityPage() {
  return <EngineTab title="Activity" needs="workload" page={Views} />;
}

function Views({ project, cluster, has }: TabProps) {
  const search = useSearch({ from: '/shell/p/$project/clusters/$cluster/activity' });
  const navigate = useNavigate({ from: '/p/$project/clusters/$cluster/activity' });
  const change = (part: ActivitySearch) =>
    void navigate({
      search: (before) => clean({ ...before, ...part }),
      replace: true,
      resetScroll: false,
    });
  // The browser's back button leads from a query to the list.
  const open = (query: string) =>
    void navigate({ search: (before) => clean({ ...before, view: 'queries' as const, query }) });
  const seesQueries = useMay('operator');
  const hasKeys = !has('databases');
  const hasPlans = has('query_plans');
  return (
    <Stack gap="md">
      {seesQueries ? null : (
        <Text c="dimmed">
          {hasKeys ? 'Commands and key names' : 'Query texts'} can contain secrets, so they are
          hidden from viewers.
        </Text>
      )}
      {search.view === 'queries' && search.query ? (
        <Suspense fallback={<Waiting />}>
          <QueryDetail
            key={search.query}
            project={project}
            cluster={cluster.name}
            id={search.query}
            hasPlans={hasPlans}
            search={search}
            onChange={change}
          />
        </Suspense>
      ) : search.view === 'queries' ? (
        <TopQueries
          project={project}
          cluster={cluster.name}
          period={search}
          hasPlans={hasPlans}
          onChange={change}
          onOpen={open}
        />
      ) : search.view === 'indexes' && hasPlans ? (
        <Indexes project={project} cluster={cluster.name} onOpen={open} />
      ) : search.view === 'largest' && isSharded(cluster) ? (
        <EmptyState>
          The largest keys of a sharded cluster cannot be listed here. Use a cluster client.
        </EmptyState>
      ) : search.view === 'largest' ? (
        <Largest project={project} cluster={cluster.name} hasKeys={hasKeys} />
      ) : (
        <Sessions project={project} cluster={cluster} />
      )}
    </Stack>
  );
}
