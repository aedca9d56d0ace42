import { useEffect } from 'react';
import { Anchor, Button, Group, Stack, Text } from '@mantine/core';
import { IconArrowBackUp } from '@tabler/icons-react';
import { useInfiniteQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import type { ChangeList as Page, Cluster, DataChange } from '~/api/schema';
import { useSettled } from '~/shared/lib/settled';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { Sentence } from '~/shared/ui/Sentence';
import { Badge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import { capitalized, filtersOf, unreadOf, type Filters } from '../model';
import { changesQuery } from '../queries';
import type { ChangesSearch } from '../search';
import classes from './Changes.module.css';

interface Props {
  project: string;
  cluster: Cluster;
  search: ChangesSearch;
  onSearch: (part: ChangesSearch) => void;
  onOpen: (change: DataChange) => void;
}

const summary = (change: DataChange) => (
  <Anchor
    fw={500}
    className={classes.summary}
    renderRoot={(props) => (
      <Link
        to="."
        search={((before: object) => ({ ...before, change: change.id })) as never}
        resetScroll={false}
        {...props}
      />
    )}
  >
    {capitalized(change.summary)}
  </Anchor>
);

const undone = (change: DataChange) =>
  change.undone_by ? (
    <Badge
      look={{
        word: change.kept ? 'Undone in part' : 'Undone',
        tone: change.kept ? 'warn' : 'idle',
        icon: IconArrowBackUp,
      }}
    />
  ) : null;

const columns: Column<DataChange>[] = [
  {
    id: 'time',
    head: 'Time',
    width: 170,
    sort: (change) => Date.parse(change.at),
    cell: (change) => <Time at={change.at} as="second" />,
  },
  {
    id: 'change',
    head: 'Change',
    width: 480,
    text: (change) => change.summary,
    cell: (change) => (
      <Group gap="sm">
        {summary(change)}
        {undone(change)}
      </Group>
    ),
  },
];

/** The changes that match the search, newest first, and how complete that list is. */
export function ChangeList({ project, cluster, search, onSearch, onOpen }: Props) {
  const { settled: filters } = useSettled(filtersOf(search));
  const query = useInfiniteQuery(changesQuery(project, cluster.name, filters));
  const { data, hasNextPage, isFetching, isError, fetchNextPage } = query;
  const changes = data?.pages.flatMap((page) => page.items) ?? [];
  // A long search returns pages without changes.
  const isSearching = hasNextPage && data?.pages.at(-1)?.items.length === 0 && !isError;
  useEffect(() => {
    if (isSearching && !isFetching) void fetchNextPage();
  }, [isSearching, isFetching, fetchNextPage, data]);
  return (
    <Loaded query={query} things="the changes">
      {({ pages }) => (
        <Stack gap="sm">
          <Completeness pages={pages} cluster={cluster} />
          {changes.length > 0 ? (
            <DataTable
              caption={`Changes of ${cluster.name}`}
              table="changes"
              rows={changes}
              ownFilters
              partial={hasNextPage}
              columns={columns}
              id={(change) => change.id}
              name={(change) => change.summary}
              onOpen={onOpen}
              card={(change) => (
                <>
                  {summary(change)}
                  <Group justify="space-between" gap="sm">
                    <Text size="sm" c="dimmed">
                      <Time at={change.at} as="second" />
                    </Text>
                    {undone(change)}
                  </Group>
                </>
              )}
            />
          ) : hasNextPage || !pages[0]?.complete_until ? null : (
            <NoChanges filters={filters} search={search} onSearch={onSearch} />
          )}
          {isSearching ? (
            <div role="status">
              <Sentence tone="busy">Searching older changes…</Sentence>
            </div>
          ) : hasNextPage ? (
            <Group>
              <Button
                variant="default"
                loading={query.isFetchingNextPage}
                onClick={() => void fetchNextPage()}
              >
                Load older changes
              </Button>
            </Group>
          ) : null}
        </Stack>
      )}
    </Loaded>
  );
}

/** Says from when to when changes are known, and in which periods some may be missing. */
function Completeness({ pages, cluster }: { pages: readonly Page[]; cluster: Cluster }) {
  const until = pages[0]?.complete_until;
  const { on: isOn, from } = cluster.point_in_time ?? {};
  return (
    <>
      {until ? (
        <Sentence tone={isOn ? 'idle' : 'warn'}>
          Changes are known up to <Time at={until} as="second" />.{' '}
          {isOn
            ? 'Later ones appear here when they are archived.'
            : 'Later ones are not recorded, because point-in-time recovery is off.'}
          {from ? (
            <>
              {' '}
              The recovery window begins at <Time at={from} />.
            </>
          ) : null}
        </Sentence>
      ) : (
        <Sentence tone="busy">
          No changes are archived yet. They appear here once point-in-time recovery has started.
        </Sentence>
      )}
      {unreadOf(pages).map((gap) => (
        <Sentence key={gap.from + gap.to} tone="warn">
          Changes from <Time at={gap.from} as="second" /> to <Time at={gap.to} as="second" /> may be
          missing in this list.
        </Sentence>
      ))}
    </>
  );
}

/** Stands in for the empty list, and offers a wider search. */
function NoChanges({
  filters: { table, notable },
  search,
  onSearch,
}: Pick<Props, 'search' | 'onSearch'> & { filters: Filters }) {
  const hasPeriod = Boolean(search.range ?? search.since);
  const wider = notable
    ? { label: 'Show small changes too', part: { notable: false } }
    : hasPeriod && {
        label: 'Search the whole recovery window',
        part: { range: undefined, since: undefined, until: undefined },
      };
  return (
    <EmptyState
      action={
        wider ? (
          <Button variant="default" onClick={() => onSearch(wider.part)}>
            {wider.label}
          </Button>
        ) : null
      }
    >
      No {notable ? 'notable ' : ''}changes {table ? `of a table named ${table} ` : ''}were found
      {hasPeriod ? ' in this period' : ''}.
      {table ? ' Enter the whole name of a table, and not that of a column.' : ''}
    </EmptyState>
  );
}
