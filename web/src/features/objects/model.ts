import { entryOf } from '~/api/enums';
import type { ClusterObjects, ConsumerLag, IndexStats, QueueStats, TopicStats } from '~/api/schema';
import { bytes } from '~/shared/lib/bytes';

export type Figure = number | null | undefined;

export const isKnown = (figure: Figure): figure is number => typeof figure === 'number';

const labelled = (label: string, figure: Figure) =>
  `${label}: ${isKnown(figure) ? figure.toLocaleString('en') : 'unknown'}`;

const line = (...parts: (string | false)[]) => parts.filter(Boolean).join(' · ');

/** These summaries take the place of the columns on a narrow screen. */
export const topicSummary = (topic: TopicStats): string =>
  line(
    labelled('Messages', topic.messages),
    labelled('Partitions', topic.partitions),
    topic.under_replicated_partitions > 0 &&
      labelled('Under-replicated', topic.under_replicated_partitions),
    topic.offline_partitions > 0 && labelled('Offline', topic.offline_partitions),
  );

export const lagSummary = (lag: ConsumerLag): string =>
  line(labelled('Lag', lag.lag), `Topic: ${lag.topic}`, `State: ${lag.state ?? 'unknown'}`);

export const queueSummary = (queue: QueueStats): string =>
  line(
    labelled('Messages', queue.messages),
    labelled('Unacknowledged', queue.unacknowledged),
    labelled('Consumers', queue.consumers),
    `Virtual host: ${queue.vhost}`,
    `Type: ${queue.queue_type ?? 'unknown'}`,
    `State: ${queue.state ?? 'unknown'}`,
  );

export const indexSummary = (index: IndexStats): string =>
  line(
    index.closed && 'Closed',
    `Size: ${isKnown(index.size_bytes) ? bytes(index.size_bytes) : 'unknown'}`,
    labelled('Documents', index.documents),
  );

const RANKS = { red: 0, yellow: 1, green: 2 };

/** Health is sorted by how bad it is, not by its name. */
export const healthRank = ({ health }: Pick<IndexStats, 'health'>): number | undefined =>
  health ? entryOf(RANKS, health) : undefined;

/** Says what could not be read, and what the limit has left out. */
export function notices({
  kind,
  omitted,
  omitted_lags,
  warnings,
}: Pick<ClusterObjects, 'kind' | 'omitted' | 'omitted_lags' | 'warnings'>): string[] {
  const cut = (things: string, count: number) =>
    count > 0
      ? [
          `The list of ${things} leaves out ${count.toLocaleString('en')}. Use the filter to find them.`,
        ]
      : [];
  return [...warnings, ...cut(kind, omitted), ...cut('consumer lags', omitted_lags)];
}

/** After a partial failure, an empty list does not prove that there is nothing. */
export function emptyText(things: string, isFiltered: boolean, isComplete: boolean): string {
  if (!isComplete) return `No ${things} could be read.`;
  return isFiltered ? `No ${things} match the filter.` : `No ${things} yet.`;
}
