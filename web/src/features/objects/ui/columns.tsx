import { IconAlertTriangle, IconCircleCheck, IconCircleX } from '@tabler/icons-react';
import { entryOf, type EnumTable } from '~/api/enums';
import type { ConsumerLag, IndexStats, QueueStats, TopicStats } from '~/api/schema';
import { unknownLook, type Look } from '~/shared/lib/statuses';
import { Bytes } from '~/shared/ui/Bytes';
import type { Column } from '~/shared/ui/DataTable';
import { Badge } from '~/shared/ui/StatusBadge';
import { Unknown } from '~/shared/ui/Time';
import { healthRank, isKnown, type Figure } from '../model';
import classes from './Objects.module.css';

function text<T>(
  id: string,
  head: string,
  value: (row: T) => string | null | undefined,
): Column<T> {
  return {
    id,
    head,
    text: value,
    cell: (row) => <span className={classes.name}>{value(row) ?? <Unknown why="Unknown" />}</span>,
  };
}

function figure<T>(id: string, head: string, value: (row: T) => Figure): Column<T> {
  const cell = (row: T) => {
    const found = value(row);
    return isKnown(found) ? found.toLocaleString('en') : <Unknown why="Unknown" />;
  };
  return { id, head, number: true, sort: value, cell };
}

const HEALTH: EnumTable<NonNullable<IndexStats['health']>, Look> = {
  red: { word: 'Red', tone: 'bad', icon: IconCircleX },
  yellow: { word: 'Yellow', tone: 'warn', icon: IconAlertTriangle },
  green: { word: 'Green', tone: 'good', icon: IconCircleCheck },
};

export const healthBadge = (index: IndexStats) => (
  <Badge look={entryOf(HEALTH, index.health ?? '') ?? unknownLook(index.health ?? 'unknown')} />
);

export const TOPIC_COLUMNS: Column<TopicStats>[] = [
  text('name', 'Topic', (topic) => topic.name),
  figure('messages', 'Messages', (topic) => topic.messages),
  figure('partitions', 'Partitions', (topic) => topic.partitions),
  figure('under-replicated', 'Under-replicated', (topic) => topic.under_replicated_partitions),
  figure('offline', 'Offline', (topic) => topic.offline_partitions),
];

export const LAG_COLUMNS: Column<ConsumerLag>[] = [
  text('group', 'Consumer group', (lag) => lag.group),
  text('topic', 'Topic', (lag) => lag.topic),
  text('state', 'State', (lag) => lag.state),
  figure('lag', 'Lag', (lag) => lag.lag),
];

export const QUEUE_COLUMNS: Column<QueueStats>[] = [
  text('name', 'Queue', (queue) => queue.name),
  text('vhost', 'Virtual host', (queue) => queue.vhost),
  text('type', 'Type', (queue) => queue.queue_type),
  text('state', 'State', (queue) => queue.state),
  figure('messages', 'Messages', (queue) => queue.messages),
  figure('ready', 'Ready', (queue) => queue.ready),
  figure('unacknowledged', 'Unacknowledged', (queue) => queue.unacknowledged),
  figure('consumers', 'Consumers', (queue) => queue.consumers),
];

export const INDEX_COLUMNS: Column<IndexStats>[] = [
  text('name', 'Index', (index) => index.name),
  { id: 'health', head: 'Health', sort: healthRank, cell: healthBadge },
  text('state', 'State', (index) => (index.closed ? 'closed' : 'open')),
  figure('documents', 'Documents', (index) => index.documents),
  {
    id: 'size',
    head: 'Size with replicas',
    number: true,
    sort: (index) => index.size_bytes,
    cell: (index) => <Bytes value={index.size_bytes} />,
  },
  figure('shards', 'Shards', (index) => index.shards),
  figure('replicas', 'Replicas', (index) => index.replicas),
];
