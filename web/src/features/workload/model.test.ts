import { expect, it } from 'vitest';
import type { DbSession } from '~/api/schema';
import { blockers, queryTime } from './model';

const session = (id: number, blocked_by: number[] = [], node = 'shop-1'): DbSession => ({
  node,
  id,
  user: 'shop',
  state: blocked_by.length > 0 ? 'blocked' : 'idle',
  seconds: 1,
  blocked_by,
});
const queues = (...sessions: DbSession[]) =>
  blockers(sessions).map((b) => [b.id, b.session?.node, b.waiting.map((s) => s.id)]);

it('blames the head of a queue, not those that wait in it', () => {
  expect(
    queues(
      session(8),
      session(9, [8]),
      session(1),
      session(3, [2]),
      session(2, [1]),
      session(4, [1, 2]),
      session(5),
    ),
  ).toEqual([
    [1, 'shop-1', [2, 4, 3]],
    [8, 'shop-1', [9]],
  ]);
});

it('does not take the session of another node for a blocker that is no client', () => {
  expect(queues(session(1, [], 'shop-2'), session(2, [1]))).toEqual([[1, undefined, [2]]]);
});

it('ends where sessions wait for each other', () => {
  expect(queues(session(1), session(2, [1, 3]), session(3, [2]))).toEqual([[1, 'shop-1', [2, 3]]]);
});

it('shows short times in milliseconds', () => {
  expect([0.000_04, 0.012_34, 0.9999, 1.5].map(queryTime)).toEqual([
    '0.04 ms',
    '12.3 ms',
    '1 s',
    '1.5 s',
  ]);
});
