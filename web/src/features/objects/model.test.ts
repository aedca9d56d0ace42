import { expect, it } from 'vitest';
import {
  emptyText,
  healthRank,
  indexSummary,
  lagSummary,
  notices,
  queueSummary,
  topicSummary,
} from './model';

it('tells an unknown figure from 0', () => {
  expect(lagSummary({ group: 'billing', topic: 'orders', state: 'stable', lag: 0 })).toBe(
    'Lag: 0 · Topic: orders · State: stable',
  );
  expect(lagSummary({ group: 'billing', topic: 'orders', state: null, lag: null })).toBe(
    'Lag: unknown · Topic: orders · State: unknown',
  );
  expect(queueSummary({ vhost: '/', name: 'jobs', messages: 1200, consumers: 0 })).toContain(
    'Messages: 1,200 · Unacknowledged: unknown · Consumers: 0',
  );
  expect(queueSummary({ vhost: '/', name: 'jobs', queue_type: 'quorum' })).toContain(
    'Type: quorum',
  );
  expect(indexSummary({ name: 'old', closed: true })).toBe(
    'Closed · Size: unknown · Documents: unknown',
  );
});

it('names the faults of a topic only if it has some', () => {
  const topic = {
    name: 'orders',
    messages: 5,
    partitions: 3,
    offline_partitions: 0,
    under_replicated_partitions: 0,
  };
  expect(topicSummary(topic)).toBe('Messages: 5 · Partitions: 3');
  expect(topicSummary({ ...topic, messages: null, offline_partitions: 1 })).toBe(
    'Messages: unknown · Partitions: 3 · Offline: 1',
  );
});

it('sorts health from bad to good', () => {
  expect(
    (['red', 'yellow', 'green', null] as const).map((health) => healthRank({ health })),
  ).toEqual([0, 1, 2, undefined]);
});

it('says what is left out', () => {
  expect(notices({ kind: 'queues', omitted: 0, omitted_lags: 0, warnings: [] })).toEqual([]);
  expect(
    notices({
      kind: 'topics',
      omitted: 1500,
      omitted_lags: 2,
      warnings: ['broker 2 sent no offsets'],
    }),
  ).toEqual([
    'broker 2 sent no offsets',
    'The list of topics leaves out 1,500. Use the filter to find them.',
    'The list of consumer lags leaves out 2. Use the filter to find them.',
  ]);
});

it('does not call a list empty that could not be read', () => {
  expect(emptyText('queues', false, true)).toBe('No queues yet.');
  expect(emptyText('queues', true, true)).toBe('No queues match the filter.');
  expect(emptyText('consumer groups', false, false)).toBe('No consumer groups could be read.');
});
