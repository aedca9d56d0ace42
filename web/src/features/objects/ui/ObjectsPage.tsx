import { useState, type ReactNode } from 'react';
import { Stack, TextInput, Title } from '@mantine/core';
import { useDebouncedValue } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import type { Known } from '~/api/enums';
import type { ClusterObjects, ObjectKind } from '~/api/schema';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { emptyText, indexSummary, lagSummary, notices, queueSummary, topicSummary } from '../model';
import { objectsQuery } from '../queries';
import { healthBadge, INDEX_COLUMNS, LAG_COLUMNS, QUEUE_COLUMNS, TOPIC_COLUMNS } from './columns';
import classes from './Objects.module.css';

const TITLES = { topics: 'Topics', queues: 'Queues', indices: 'Indices' };

/** The topics, queues or indices of a cluster. An engine has at most one of these kinds. */
export function ObjectsPage({ kind }: { kind: Known<ObjectKind> }) {
  return <EngineTab title={TITLES[kind]} needs={kind} page={Objects} />;
}

function Objects({ project, cluster, has }: TabProps) {
  const things = has('topics') ? 'topics' : has('queues') ? 'queues' : 'indices';
  const [typed, setTyped] = useState('');
  const [filter] = useDebouncedValue(typed.trim(), 300);
  const query = useQuery(objectsQuery(project, cluster.name, filter));
  return (
    <Stack gap="md">
      <TextInput
        type="search"
        aria-label="Filter by name"
        placeholder="Filter by name"
        maw={280}
        value={typed}
        onChange={(event) => setTyped(event.currentTarget.value)}
      />
      <Loaded query={query} things={`the ${things}`}>
        {(found) => (
          <>
            {notices(found).map((notice) => (
              <Sentence key={notice} tone="warn">
                <Message text={notice} />
              </Sentence>
            ))}
            {/* Until the answer to a new filter arrives, the rows are those of the filter before. */}
            <Lists found={found} isFiltered={filter !== '' || query.isPlaceholderData} />
          </>
        )}
      </Loaded>
    </Stack>
  );
}

/** The table for the kind of objects that the server returned. Topics come with a second table for the consumer lag. */
function Lists({ found, isFiltered }: { found: ClusterObjects; isFiltered: boolean }) {
  const empty = (things: string) => emptyText(things, isFiltered, found.warnings.length === 0);
  const partial = found.omitted > 0;
  if (found.kind === 'queues') {
    return (
      <List
        caption="Queues"
        rows={found.queues}
        columns={QUEUE_COLUMNS}
        names={(queue) => [queue.name, queue.vhost]}
        summary={queueSummary}
        empty={empty('queues')}
        partial={partial}
      />
    );
  }
  if (found.kind === 'indices') {
    return (
      <List
        caption="Indices"
        rows={found.indices}
        columns={INDEX_COLUMNS}
        names={(index) => [index.name]}
        summary={indexSummary}
        badge={healthBadge}
        empty={empty('indices')}
        partial={partial}
      />
    );
  }
  return (
    <>
      <Title order={2} fz="1rem" fw={600}>
        Consumer lag
      </Title>
      <List
        caption="Consumer lag"
        rows={found.consumer_lags}
        columns={LAG_COLUMNS}
        names={(lag) => [lag.group, lag.topic]}
        summary={lagSummary}
        empty={empty('consumer groups')}
        partial={found.omitted_lags > 0}
      />
      <Title order={2} fz="1rem" fw={600}>
        Topics
      </Title>
      <List
        caption="Topics"
        rows={found.topics}
        columns={TOPIC_COLUMNS}
        names={(topic) => [topic.name]}
        summary={topicSummary}
        empty={empty('topics')}
        partial={partial}
      />
    </>
  );
}

interface ListProps<T> {
  caption: string;
  rows: readonly T[];
  columns: readonly Column<T>[];
  /** The name of a row, followed by what tells it from others of that name. */
  names: (row: T) => [string, ...string[]];
  summary: (row: T) => string;
  badge?: (row: T) => ReactNode;
  empty: string;
  /** Whether the server left out rows. */
  partial: boolean;
}

function List<T>({ caption, rows, columns, names, summary, badge, empty, partial }: ListProps<T>) {
  if (rows.length === 0) return <EmptyState>{empty}</EmptyState>;
  return (
    <DataTable<T>
      caption={caption}
      table={caption.toLowerCase()}
      rows={rows}
      columns={columns}
      ownFilters
      partial={partial}
      id={(row) => encodeURIComponent(JSON.stringify(names(row)))}
      name={(row) => names(row)[0]}
      card={(row) => (
        <>
          <span className={classes.name}>
            {names(row)[0]} {badge?.(row)}
          </span>
          <span className={classes.summary}>{summary(row)}</span>
        </>
      )}
    />
  );
}
