import { expect, it, vi } from 'vitest';
import { broadcastSession, onSessionChange } from './session';

it('notifies other tabs until they unsubscribe, and ignores its own and unknown messages', async () => {
  const first = vi.fn();
  const second = vi.fn();
  const unsubscribeFirst = onSessionChange(first);
  const unsubscribeSecond = onSessionChange(second);
  broadcastSession('in');
  broadcastSession('out', 'another tab');
  await vi.waitFor(() =>
    expect([first.mock.calls, second.mock.calls]).toEqual([[['out']], [['out']]]),
  );
  unsubscribeFirst();
  broadcastSession('unknown' as 'in', 'another tab');
  broadcastSession('in', 'another tab');
  await vi.waitFor(() => expect(second.mock.calls).toEqual([['out'], ['in']]));
  expect(first).toHaveBeenCalledTimes(1);
  unsubscribeSecond();
});
