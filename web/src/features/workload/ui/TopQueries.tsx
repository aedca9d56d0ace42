import { useState } from 'react';
import { Anchor, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { QueryStats } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { periodQuery } from '~/shared/lib/period';
import { useSettled } from '~/shared/lib/settled';
import { DataTable, type Column, type Sort } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { LinkButton } from '~/shared/ui/LinkButton';
import { Loaded } from '~/shared/ui/Loaded';
import { PeriodSelect } from '~/shared/ui/PeriodFields';
import { Sentence } from '~/shared/ui/Sentence';
import { Time, Unknown } from '~/shared/ui/Time';
import type { RecentPeriod } from '~/search';
import { databaseAndUser, queryTime } from '../model';
import { topQueriesQuery } from '../queries';
import { QueryText, Warnings } from './parts';
import classes from './Activity.module.css';

/** The server lists only the queries with the most total time. */
const MAX_QUERIES = 50;

const mean = (q: QueryStats) => q.total_seconds / Math.max(1, q.calls);
const time = (seconds: number) => (
  <span style={{ whiteSpace: 'nowrap' }}>{queryTime(seconds)}</span>
);

const figures: Column<QueryStats>[] = [
  {
    id: 'total',
    head: 'Total time',
    number: true,
    sort: (q) => q.total_seconds,
    cell: (q) => time(q.total_seconds),
  },
  {
    id: 'calls',
    head: 'Calls',
    number: true,
    sort: (q) => q.calls,
    cell: (q) => q.calls.toLocaleString('en'),
  },
  { id: 'mean', head: 'Mean time', number: true, sort: mean, cell: (q) => time(mean(q)) },
  {
    id: 'rows',
    head: 'Rows',
    number: true,
    sort: (q) => q.rows,
    cell: (q) => q.rows?.toLocaleString('en') ?? <Unknown why="Not recorded" />,
  },
];

interface Props {
  project: string;
  cluster: string;
  period: RecentPeriod;
  hasPlans: boolean;
  onChange: (period: RecentPeriod) => void;
  onOpen: (query: string) => void;
}

/** Lists the queries that took the most total time in a period. `onOpen` gets the ID of a query whose details are to be shown. */
export function TopQueries({ project, cluster, period: asked, hasPlans, onChange, onOpen }: Props) {
  const period = { ...asked, range: asked.range ?? '1h' };
  const query = useQuery(
    topQueriesQuery(project, cluster, useSettled(periodQuery(period)).settled),
  );
  const [sort, setSort] = useState<Sort>({ by: 'total', down: true });
  const described = (q: QueryStats) => (
    <>
      <QueryText text={q.query} />
      <span className={classes.dim}>{databaseAndUser(q)}</span>
      <div>
        <Anchor component="button" type="button" size="xs" mih={24} onClick={() => onOpen(q.id)}>
          {hasPlans ? 'Trend and plan' : 'Trend'}
        </Anchor>
      </div>
    </>
  );
  const columns: Column<QueryStats>[] = [
    { id: 'query', head: 'Query', width: 280, text: (q) => q.query, cell: described },
    ...figures,
  ];
  return (
    <Stack gap="md">
      <Group gap="sm" align="flex-start">
        <PeriodSelect period={period} onChange={onChange} />
      </Group>
      <Loaded query={query} things="the top queries">
        {({ queries, since, until, needs_setting, warnings }) => (
          <>
            <Warnings warnings={warnings} />
            {needs_setting ? (
              <Sentence
                tone="warn"
                action={
                  <LinkButton
                    size="compact-md"
                    to={`/p/${encodeURIComponent(project)}/clusters/${encodeURIComponent(cluster)}/settings`}
                  >
                    Open settings
                  </LinkButton>
                }
              >
                Queries are not recorded. To record them, set <code>{needs_setting}</code>. This
                restarts the cluster.
              </Sentence>
            ) : null}
            {queries.length === 0 ? (
              <EmptyState>No queries were recorded in this period.</EmptyState>
            ) : (
              <>
                <Text size="sm" c="dimmed">
                  All nodes, from <Time at={since} /> to <Time at={until} />. Recorded in steps of 5
                  minutes.
                </Text>
                <DataTable
                  caption={`Top queries of ${cluster}`}
                  table="top-queries"
                  rows={queries}
                  partial={queries.length >= MAX_QUERIES}
                  columns={columns}
                  id={(q) => q.id}
                  name={(q) => q.id}
                  sort={sort}
                  onSort={setSort}
                  card={(q) => (
                    <>
                      <strong>
                        {queryTime(q.total_seconds)} in {count(q.calls, 'call')}, mean{' '}
                        {queryTime(mean(q))}
                      </strong>
                      {described(q)}
                    </>
                  )}
                />
              </>
            )}
          </>
        )}
      </Loaded>
    </Stack>
  );
}
