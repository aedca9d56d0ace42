import { useMemo } from 'react';
import { Anchor, Button, Group, Stack, Text } from '@mantine/core';
import { useInfiniteQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import type { AuditEntry } from '~/api/schema';
import { actorName } from '~/shared/lib/actor';
import { localTimes } from '~/shared/lib/messages';
import { parse } from '~/shared/lib/time';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { FilterMenu } from '~/shared/ui/FilterMenu';
import { Loaded } from '~/shared/ui/Loaded';
import { Badge } from '~/shared/ui/StatusBadge';
import { Time, Unknown } from '~/shared/ui/Time';
import { clean } from '~/search';
import { UrlTextInput } from '~/shared/ui/UrlTextInput';
import { actionTitle, entryTitle, objectKindTitle, pieces, resultLook, span } from '../model';
import { auditQuery } from '../queries';
import type { AuditSearch } from '../search';
import { EntryDrawer } from './EntryDrawer';
import classes from './Audit.module.css';

interface Props {
  project: string;
  search: AuditSearch;
  /** Changes the search parameters of the URL. With `replace` false, this adds an entry to the browser's history. */
  change: (part: Partial<AuditSearch>, replace?: boolean) => void;
  /** Limits the list to this cluster, and hides the filter for objects. */
  object?: string;
  /** Whether to list the entries of the whole installation instead of the project's. */
  isWhole?: boolean;
}

const results = ['done', 'refused', 'failed'];

/** The table of audit entries with its filters, and a drawer for the entry that the URL names. */
export function AuditList({ project, search, change, object, isWhole = false }: Props) {
  const { actor, action, result } = search;
  const query = useInfiniteQuery(
    auditQuery(
      project,
      clean({ actor, action, result, object: object ?? search.object, ...span(search) }),
      isWhole,
    ),
  );
  const entries = useMemo(() => query.data?.pages.flatMap((p) => p.items) ?? [], [query.data]);
  const show = (e: AuditEntry) => change({ entry: e.id }, false);
  return (
    <Stack gap="sm">
      <Filters entries={entries} search={search} change={change} object={object} />
      <Loaded query={query} things="the audit log">
        {() =>
          entries.length === 0 ? (
            <EmptyState>No audit entries in this period.</EmptyState>
          ) : (
            <DataTable
              caption="Audit entries"
              table="audit"
              rows={entries}
              ownFilters
              partial={query.hasNextPage}
              columns={isWhole ? withProject : columns}
              id={(e) => e.id}
              name={(e) => `${entryTitle(e)}, ${e.id}`}
              onOpen={show}
              card={(e) => (
                <>
                  <Group justify="space-between" wrap="nowrap" gap="sm">
                    <Text fw={500}>{entryTitle(e)}</Text>
                    <Badge look={resultLook(e.result)} />
                  </Group>
                  <Text size="sm" c="dimmed">
                    {e.object_name ? localTimes(e.object_name) : objectKindTitle(e.object_kind)} ·{' '}
                    {actorName(e.actor)} · <Time at={e.at} />
                  </Text>
                </>
              )}
            />
          )
        }
      </Loaded>
      {query.hasNextPage ? (
        <Button
          variant="default"
          loading={query.isFetchingNextPage}
          onClick={() => void query.fetchNextPage()}
          style={{ alignSelf: 'flex-start' }}
        >
          Load more
        </Button>
      ) : null}
      <EntryDrawer
        project={project}
        entry={entries.find((e) => e.id === search.entry)}
        wanted={search.entry}
        onClose={() => change({ entry: undefined })}
      />
    </Stack>
  );
}

const columns: Column<AuditEntry>[] = [
  {
    id: 'when',
    head: 'Time',
    width: 130,
    sort: (e) => parse(e.at),
    cell: (e) => (
      <Anchor
        fw={500}
        renderRoot={(props) => (
          <Link
            to="."
            search={((before: object) => ({ ...before, entry: e.id })) as never}
            {...props}
          />
        )}
      >
        <Time at={e.at} />
      </Anchor>
    ),
  },
  { id: 'who', head: 'User', width: 180, cell: (e) => actorName(e.actor) },
  { id: 'action', head: 'Action', width: 150, cell: (e) => entryTitle(e) },
  {
    id: 'object',
    head: 'Object',
    cell: (e) => (e.object_name ? localTimes(e.object_name) : objectKindTitle(e.object_kind)),
  },
  { id: 'from', head: 'Source', cell: (e) => e.from ?? <Unknown why="Not recorded" /> },
  {
    id: 'result',
    head: 'Result',
    width: 200,
    sort: (e) => e.result,
    cell: (e) => (
      <>
        <Badge look={resultLook(e.result)} />
        {e.result === 'done' ? null : (
          <span className={classes.said}>{pieces(e).find((p) => p.name === 'message')?.text}</span>
        )}
      </>
    ),
  },
];

const withProject: Column<AuditEntry>[] = [
  ...columns.slice(0, 3),
  { id: 'project', head: 'Project', cell: (e) => e.project_name ?? '' },
  ...columns.slice(3),
];

/** The filter bar. Its menus offer the users and actions that occur in the loaded entries. */
function Filters({
  entries,
  search,
  change,
  object,
}: Omit<Props, 'project'> & { entries: readonly AuditEntry[] }) {
  const unique = (of: (e: AuditEntry) => string) => [...new Set(entries.map(of))].toSorted();
  return (
    <Group gap="sm">
      <FilterMenu
        label="User"
        value={search.actor}
        options={unique((e) => e.actor).map((value) => ({ value, label: actorName(value) }))}
        onChange={(actor) => change({ actor })}
      />
      <FilterMenu
        label="Action"
        value={search.action}
        options={unique((e) => e.action).map((value) => ({ value, label: actionTitle(value) }))}
        onChange={(action) => change({ action })}
      />
      <FilterMenu
        label="Result"
        value={search.result}
        options={results.map((value) => ({ value, label: resultLook(value).word }))}
        onChange={(result) => change({ result: result as AuditSearch['result'] })}
      />
      {object ? null : (
        <UrlTextInput
          className={classes.text}
          aria-label="Object name or ID"
          maxLength={60}
          placeholder="Object name or ID"
          value={search.object}
          onChange={(text) => change({ object: text })}
        />
      )}
      <UrlTextInput
        type="date"
        className={classes.date}
        leftSection="From"
        leftSectionWidth={52}
        aria-label="Start date"
        value={search.from}
        onChange={(from) => change({ from })}
      />
      <UrlTextInput
        type="date"
        className={classes.date}
        leftSection="to"
        leftSectionWidth={32}
        aria-label="End date"
        value={search.until}
        onChange={(until) => change({ until })}
      />
    </Group>
  );
}
