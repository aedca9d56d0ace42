import { expect, it } from 'vitest';
import type { ClusterEvent } from '~/api/schema';
import { eventLine } from './model';

const event = (part: Partial<ClusterEvent>): ClusterEvent => ({
  at: '2026-11-20T12:00:00Z',
  noun: 'operation',
  kind: 'back_up',
  status: 'succeeded',
  seconds: null,
  sentence: '',
  ...part,
});

const actions: ClusterEvent['actions'] = [
  { kind: 'release_disk_reserve', command: 'mainstay disk release' },
];

it('shows the sentence of the server in the tone of the status', () => {
  expect(
    eventLine(
      event({
        kind: 'restore_in_place',
        seconds: 41,
        sentence: 'restore in place succeeded in 41 s',
      }),
    ).message.text,
  ).toBe('restore in place succeeded in 41 s');
  expect(eventLine(event({ status: 'failed', sentence: 'zork', actions }))).toEqual({
    tone: 'bad',
    message: { text: 'zork', actions },
  });
  expect(
    eventLine(
      event({
        noun: 'node',
        kind: 'crash',
        status: 'recovered',
        sentence: 'shop-1 was killed; running again within 2 s',
      }),
    ).tone,
  ).toBe('warn');
  expect(
    eventLine(event({ noun: 'alert', status: 'what a newer server says', sentence: 'x' })).tone,
  ).toBe('unknown');
});
