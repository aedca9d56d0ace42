import { expect, it } from 'vitest';
import type { Backup, Cluster, Node, Operation } from '~/api/schema';
import { nodeLook, roleText } from '~/shared/lib/nodes';
import { active } from '~/shared/ui/OperationBar';
import { alertKind } from '~/shared/lib/alertKind';
import { alertLook } from './alerts/model';
import { cellSentence, sound } from './backups/model';
import { modeTitle, needsAttention, nodesSentence } from './clusters/model';
import { problemsOf } from './clusters/problems';
import { checkTone, impact } from './migrations/model';
import { edge } from './nodes/model';
import { machineLook } from './providers/model';
import { tallyText } from './recovery/rehearsals';
import { dayShort } from './schedules/model';
import { rangeOf } from './settings/model';
import { accessTitle } from './users/model';

const later = 'half_asleep' as never;
const unknown = { word: 'Half asleep', tone: 'unknown' };

it('shows a cluster and its nodes with values of a later version as unknown', () => {
  const node = { name: 'shop-1', role: later, status: later, lag_bytes: 0 } as unknown as Node;
  const cluster = {
    name: 'shop',
    status: later,
    status_reason: 'zork',
    mode: later,
    nodes: [node],
  } as unknown as Cluster;
  expect([needsAttention(cluster), problemsOf(cluster, false)[0]?.tone]).toEqual([true, 'unknown']);
  expect([nodesSentence(cluster), modeTitle(later), roleText(cluster, node), edge(node)]).toEqual([
    '1 node half asleep',
    'half_asleep',
    'Half asleep',
    'no_news',
  ]);
  expect(nodeLook(node)).toMatchObject(unknown);
  expect(
    nodeLook({ status: 'running', limits: [{ used: 1, max: 1, effect: later }] } as never),
  ).toMatchObject(unknown);
});

it('does not count a backup with a later status or proof as good', () => {
  const backups = [
    { status: later, proof: 'verified' },
    { status: 'completed', proof: later },
  ] as unknown as Backup[];
  expect(backups.map(sound)).toEqual([false, false]);
  expect(cellSentence({ backups } as never)).toBe('2 half asleep');
});

it('follows an operation with a later status until it has an end time', () => {
  expect(
    [undefined, '2026-11-20T12:00:00Z'].map((at) =>
      active({ status: later, finished_at: at } as unknown as Operation),
    ),
  ).toEqual([true, false]);
});

it('shows other values of a later version by their names', () => {
  expect(alertLook({ kind: 'node_down', state: later })).toMatchObject(unknown);
  expect(machineLook({ status: later } as never)).toMatchObject(unknown);
  expect([
    alertKind(later),
    accessTitle(later),
    dayShort(later),
    checkTone({ result: later }),
  ]).toEqual(['Half asleep', 'Half asleep', 'Hal', 'unknown']);
  expect(tallyText({ clusters: [{ result: 'passed' }, { result: later }] } as never)).toBe(
    '1 cluster passed, 1 half_asleep',
  );
  expect(impact({ method: later, cluster: 'shop', source_effect: later })).toBe(
    'Effect on the source: Half asleep.',
  );
  expect(rangeOf({ kind: { type: later } } as never)).toBeTypeOf('string');
});
