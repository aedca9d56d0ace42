import { useState, type FormEvent } from 'react';
import { Box, Button, Group, NativeSelect, Stack, Text, TextInput } from '@mantine/core';
import { keepPreviousData, useQuery } from '@tanstack/react-query';
import type { DataItem } from '~/api/schema';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { useDraft } from '~/shared/lib/draft';
import { bytes } from '~/shared/lib/bytes';
import { useMay, useStanding } from '~/shared/lib/role';
import { duration } from '~/shared/lib/time';
import { aboutRows, ItemList, RowsTable } from '~/shared/ui/Browse';
import { Drawer } from '~/shared/ui/Drawer';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import type { Sort } from '~/shared/ui/table';
import { selection, type Condition } from '../model';
import { itemsQuery, rowsQuery, type Source } from '../queries';
import { RowFilters } from './RowFilters';

/** The page for browsing the live data of a cluster: tables and rows, or keys and values. */
export function DataPage() {
  const { role } = useStanding();
  if (!useMay('admin'))
    return <EmptyState>Browsing data requires the admin role. Your role is {role}.</EmptyState>;
  return <EngineTab title="Browse" needs="browse" page={Items} />;
}

function detail(item: DataItem, isKey: boolean): string {
  const size = typeof item.size_bytes === 'number' && bytes(item.size_bytes);
  const ttl = typeof item.ttl_seconds === 'number' ? `TTL ${duration(item.ttl_seconds)}` : 'no TTL';
  return [item.kind, item.kind === 'table' && aboutRows(item.rows), size, isKey && ttl]
    .filter(Boolean)
    .join(' · ');
}

/** Lists the tables or keys, and opens one in a drawer. A key can be a secret, so neither the pattern nor the open key is in the URL or in a draft. */
function Items({ project, cluster, has }: TabProps) {
  const hasKeys = !has('databases');
  const [database, setDatabase] = useState<string>();
  const [{ text }, setSearch] = useDraft('data-search', { text: '' }, hasKeys ? ['text'] : []);
  const [pattern, setPattern] = useState('');
  const [cursors, setCursors] = useState<string[]>([]);
  const [opened, setOpened] = useState<DataItem>();
  const source = { project, cluster: cluster.name, database };
  const query = useQuery(itemsQuery(source, pattern || undefined, cursors.at(-1)));
  // The last answer is kept, so that the database chooser stays while a page loads or fails to load.
  const [lastAnswer, setLastAnswer] = useState(query.data);
  if (query.data && query.data !== lastAnswer) setLastAnswer(query.data);
  const search = (event: FormEvent) => {
    event.preventDefault();
    if (text === pattern && cursors.length === 0) void query.refetch();
    setPattern(text);
    setCursors([]);
  };
  const choose = (name: string) => {
    setDatabase(name);
    setCursors([]);
  };
  const [things, openLabel] = hasKeys
    ? (['keys', 'Value'] as const)
    : (['tables', 'Rows'] as const);
  return (
    <Stack gap="md" maw={960}>
      <form onSubmit={search}>
        <Group gap="sm" align="flex-end">
          {lastAnswer && lastAnswer.databases.length > 1 ? (
            <NativeSelect
              label="Database"
              maw="100%"
              data={lastAnswer.databases}
              value={database ?? lastAnswer.database}
              onChange={(event) => choose(event.currentTarget.value)}
            />
          ) : null}
          <TextInput
            label={hasKeys ? 'Key pattern' : 'Table name'}
            placeholder={hasKeys ? 'user:*' : undefined}
            flex="1 1 160px"
            value={text}
            onChange={(event) => setSearch({ text: event.currentTarget.value })}
            autoComplete="off"
            autoCapitalize="off"
            spellCheck={false}
          />
          <Button type="submit" variant="default" loading={query.isRefetching}>
            Search
          </Button>
        </Group>
      </form>
      <Loaded query={query} things={`the ${things}`}>
        {({ items, next_cursor }) => (
          <ItemList
            label={hasKeys ? 'Keys' : 'Tables'}
            items={items}
            empty={
              next_cursor
                ? `No matching ${things} on this page. The next page may have some.`
                : `No ${pattern ? 'matching ' : ''}${things}.`
            }
            detail={(item) => detail(item, hasKeys)}
            opens={openLabel}
            onOpen={setOpened}
          />
        )}
      </Loaded>
      <Pager cursors={cursors} next={query.data?.next_cursor} onChange={setCursors} />
      <Text size="xs" c="dimmed">
        Live data of the primary, read-only. Viewing it is logged.
      </Text>
      <Drawer
        opened={opened !== undefined}
        onClose={() => setOpened(undefined)}
        title={opened?.name ?? ''}
        wide
      >
        {opened ? (
          <Rows source={source} name={opened.name} detail={detail(opened, hasKeys)} />
        ) : null}
      </Drawer>
    </Stack>
  );
}

/** The rows of one table or the value of one key, with filters, sorting and paging. */
function Rows({ source, name, detail: facts }: { source: Source; name: string; detail: string }) {
  const [cursors, setCursors] = useState<string[]>([]);
  const [conditions, setConditions] = useState<Condition[]>([]);
  const [sort, setSort] = useState<Sort>();
  // The former rows stay, dimmed, so that the table keeps its focus and its scroll position.
  const query = useQuery({
    ...rowsQuery(source, name, selection(conditions, sort), cursors.at(-1)),
    placeholderData: keepPreviousData,
  });
  const isLoading = query.isPlaceholderData;
  // The filters stay when a page fails, so that the one that caused it can be removed.
  const [filterable, setFilterable] = useState<string[]>();
  if (!filterable && query.data?.sortable) setFilterable(query.data.columns);
  const select = (nextConditions: Condition[], nextSort?: Sort) => {
    setConditions(nextConditions);
    setSort(nextSort);
    setCursors([]);
  };
  return (
    <Stack gap="md">
      <Text size="sm" c="dimmed">
        {facts}. {isLoading ? 'Loading…' : 'Long values are cut.'}
      </Text>
      {filterable ? (
        <RowFilters columns={filterable} conditions={conditions} sort={sort} onChange={select} />
      ) : null}
      <Loaded query={query} things="the data">
        {({ columns, rows, sortable }) => (
          <Box aria-busy={isLoading} opacity={isLoading ? 0.4 : 1}>
            <RowsTable
              columns={columns}
              rows={rows}
              empty={conditions.length > 0 ? 'No rows match these filters.' : undefined}
              sort={sort}
              onSort={sortable ? (next) => select(conditions, next) : undefined}
            />
          </Box>
        )}
      </Loaded>
      <Pager
        cursors={cursors}
        next={isLoading ? undefined : query.data?.next_cursor}
        onChange={setCursors}
      />
    </Stack>
  );
}

/** `cursors` lead from the first page to the current one. */
function Pager({
  cursors,
  next,
  onChange,
}: {
  cursors: string[];
  next?: string | null;
  onChange: (cursors: string[]) => void;
}) {
  if (cursors.length === 0 && !next) return null;
  // A disabled button would lose the focus while a page loads.
  const step = (label: string, to: string[] | undefined) => (
    <Button
      size="xs"
      variant="default"
      data-disabled={to ? undefined : true}
      aria-disabled={!to}
      onClick={() => to && onChange(to)}
    >
      {label}
    </Button>
  );
  return (
    <Group gap="sm">
      {step('Previous', cursors.length > 0 ? cursors.slice(0, -1) : undefined)}
      <Text size="sm">Page {cursors.length + 1}</Text>
      {step('Next', next ? [...cursors, next] : undefined)}
    </Group>
  );
}
