import { Anchor, Button, Group, Stack, Text } from '@mantine/core';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { Link, useNavigate, useParams, useSearch } from '@tanstack/react-router';
import { useMemo } from 'react';
import type { Operation } from '~/api/schema';
import { actorName } from '~/shared/lib/actor';
import { failureOf } from '~/shared/lib/failure';
import { kindTitle } from '~/shared/lib/kinds';
import { plainText } from '~/shared/lib/messages';
import { lookOf, trouble } from '~/shared/lib/statuses';
import { between, parse } from '~/shared/lib/time';
import { useTitle } from '~/shared/lib/title';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { Drawer } from '~/shared/ui/Drawer';
import { Elapsed } from '~/shared/ui/Duration';
import { EmptyState } from '~/shared/ui/EmptyState';
import { FilterMenu } from '~/shared/ui/FilterMenu';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { active, currentStep, progress } from '~/shared/ui/OperationBar';
import { PageHead } from '~/shared/ui/PageHead';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { ViewTabs } from '~/shared/ui/Tabs';
import { Time, Unknown } from '~/shared/ui/Time';
import { clean } from '~/search';
import { filteredOperations, merged, partOf, title, type Part } from '../model';
import { activeOperationsQuery, allOperationsQuery, operationQuery } from '../queries';
import type { OperationsSearch } from '../search';
import { OperationSteps } from './OperationSteps';
import classes from './Operations.module.css';

const parts: readonly { part: Part; label: string }[] = [
  { part: 'running', label: 'Running' },
  { part: 'decision', label: 'Needs attention' },
  { part: 'ended', label: 'Finished' },
  { part: 'all', label: 'All' },
];

/** The text of each view when it is empty. */
const EMPTY_TEXTS: Record<Part, string> = {
  running: 'Nothing is running.',
  decision: 'Nothing needs attention.',
  ended: 'No finished operations yet.',
  all: 'No operations yet.',
};

const link = (o: Operation) => (
  <Anchor
    fw={500}
    renderRoot={(props) => (
      <Link
        from="/p/$project/operations"
        to="."
        search={(before) => ({ ...before, op: o.id })}
        {...props}
      />
    )}
  >
    {kindTitle(o)}
  </Anchor>
);

/**
 * The page that lists the operations of a project, in views for running, stuck and finished ones. The filters and the open drawer are kept
 * in the URL.
 */
export function OperationsPage() {
  const { project } = useParams({ from: '/shell/p/$project/operations' });
  const search = useSearch({ from: '/shell/p/$project/operations' });
  const navigate = useNavigate({ from: '/p/$project/operations' });
  useTitle('Operations', project);
  const listed = useInfiniteQuery(allOperationsQuery(project));
  const running = useQuery(activeOperationsQuery(project));
  const all = useMemo(
    () => merged(running.data?.items ?? [], listed.data?.pages.flatMap((p) => p.items) ?? []),
    [running.data, listed.data],
  );
  const change = (part: Partial<OperationsSearch>, replace = true) =>
    void navigate({ search: (before) => clean({ ...before, ...part }), replace });
  const show = search.show ?? 'running';
  // Active operations are always loaded completely, so only the other views can have more pages.
  const hasOlder = show !== 'running' && show !== 'decision' && listed.hasNextPage;
  const rows = useMemo(() => filteredOperations(all, search), [all, search]);
  return (
    <>
      <PageHead title="Operations" />
      <Loaded<unknown> query={running.data ? listed : running} things="the operations">
        {() => (
          <Stack gap="sm">
            <Parts all={all} search={search} change={change} />
            <Filters all={all} search={search} change={change} />
            {rows.length === 0 ? (
              <EmptyState
                action={
                  show === 'running' && all.length > 0 ? (
                    <Button variant="default" onClick={() => change({ show: 'ended' })}>
                      Show finished operations
                    </Button>
                  ) : null
                }
              >
                {hasOlder
                  ? 'No match among the loaded operations. Load more to search older operations.'
                  : search.kind || search.cluster || search.who
                    ? 'No operations match these filters.'
                    : EMPTY_TEXTS[show]}
              </EmptyState>
            ) : (
              <DataTable
                caption="Operations"
                table="operations"
                rows={rows}
                ownFilters
                partial={hasOlder}
                columns={columns}
                id={(o) => o.id}
                name={title}
                onOpen={(o) => change({ op: o.id }, false)}
                flashOn={(o) => o.status}
                card={(o) => (
                  <>
                    <Group justify="space-between" wrap="nowrap" gap="sm">
                      {link(o)}
                      <StatusBadge noun="operation" status={o.status} />
                    </Group>
                    <Text size="sm" c="dimmed">
                      {o.cluster ? `${o.cluster} · ` : ''}
                      <ProgressOrOutcome operation={o} />
                    </Text>
                  </>
                )}
              />
            )}
            {hasOlder ? (
              <Group gap="sm">
                <Button
                  variant="default"
                  loading={listed.isFetchingNextPage}
                  onClick={() => void listed.fetchNextPage()}
                >
                  Load more
                </Button>
                <Text size="sm" c="dimmed">
                  The latest {all.length} operations are loaded. The filters apply only to these.
                </Text>
              </Group>
            ) : null}
          </Stack>
        )}
      </Loaded>
      <OperationDrawer project={project} id={search.op} onClose={() => change({ op: undefined })} />
    </>
  );
}

interface FiltersProps {
  all: readonly Operation[];
  search: OperationsSearch;
  change: (part: Partial<OperationsSearch>) => void;
}

/** The tabs of the views, with the numbers of running and stuck operations. */
function Parts({ all, search, change }: FiltersProps) {
  const views = parts.map(({ part, label }) => {
    const number =
      part === 'running' || part === 'decision' ? all.filter((o) => partOf(o) === part).length : 0;
    return [part, number > 0 ? `${label} ${number}` : label] as const;
  });
  return (
    <ViewTabs<Part>
      label="Views"
      views={views}
      value={search.show ?? 'running'}
      onChange={(part) => change({ show: part === 'running' ? undefined : part })}
    />
  );
}

function Filters({ all, search, change }: FiltersProps) {
  const unique = (of: (o: Operation) => string | null | undefined) =>
    [...new Set(all.map(of).filter((v) => v !== null && v !== undefined))].toSorted();
  const options = (values: string[], label: (v: string) => string = (v) => v) =>
    values.map((value) => ({ value, label: label(value) }));
  const kindLabel = (kind: string) => kindTitle(all.find((o) => o.kind === kind) ?? { kind });
  return (
    <Group gap="sm">
      <FilterMenu
        label="Kind"
        value={search.kind}
        options={options(
          unique((o) => o.kind),
          kindLabel,
        )}
        onChange={(kind) => change({ kind })}
      />
      <FilterMenu
        label="Cluster"
        value={search.cluster}
        options={options(unique((o) => o.cluster))}
        onChange={(cluster) => change({ cluster })}
      />
      <FilterMenu
        label="Started by"
        value={search.who}
        options={options(
          unique((o) => o.requested_by),
          actorName,
        )}
        onChange={(who) => change({ who })}
      />
    </Group>
  );
}

/** Shows the progress of an active operation, or how it ended. */
function ProgressOrOutcome({ operation: o }: { operation: Operation }) {
  const failure = failureOf(o);
  if (failure)
    return (
      <span className={classes.error}>
        <Message {...failure} />
      </span>
    );
  if (!active(o))
    return o.finished_at ? (
      <>
        Finished <Time at={o.finished_at} />
      </>
    ) : (
      <Unknown why="No end time" />
    );
  const text = [
    progress(o),
    plainText(o.sentence, o.actions) || currentStep(o),
    o.percent > 0 ? `${o.percent} %` : '',
  ]
    .filter(Boolean)
    .join(', ');
  return <span className={classes.at}>{text}</span>;
}

const columns: Column<Operation>[] = [
  { id: 'what', head: 'Operation', width: 160, text: (o) => kindTitle(o), cell: link },
  {
    id: 'cluster',
    head: 'Cluster',
    name: true,
    cell: (o) => o.cluster ?? <Unknown why="Not related to a cluster" />,
  },
  {
    id: 'status',
    head: 'Status',
    sort: (o) => trouble(lookOf('operation', o.status).tone),
    cell: (o) => <StatusBadge noun="operation" status={o.status} />,
  },
  { id: 'at', head: 'Progress', width: 240, cell: (o) => <ProgressOrOutcome operation={o} /> },
  {
    id: 'took',
    head: 'Duration',
    number: true,
    sort: (o) => between(o.created_at, o.finished_at),
    cell: (o) => <Elapsed from={o.created_at} to={o.finished_at} />,
  },
  {
    id: 'began',
    head: 'Started',
    sort: (o) => parse(o.created_at),
    cell: (o) => <Time at={o.created_at} />,
  },
  { id: 'who', head: 'Started by', width: 170, cell: (o) => actorName(o.requested_by) },
];

function OperationDrawer({
  project,
  id,
  onClose,
}: {
  project: string;
  id?: string;
  onClose: () => void;
}) {
  const query = useQuery({ ...operationQuery(project, id ?? ''), enabled: id !== undefined });
  return (
    <Drawer
      opened={id !== undefined}
      onClose={onClose}
      title={query.data ? title(query.data) : 'Operation'}
      wide
    >
      <Loaded query={query} things="this operation">
        {(o) => <OperationSteps project={project} operation={o} />}
      </Loaded>
    </Drawer>
  );
}
