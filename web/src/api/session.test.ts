import { expect, it, vi } from 'vitest';
import { onSessionChange, broadcastSession } from './session';

it('is heard by the other tabs until they stop listening; neither nonsense nor the own voice is', async () => {
  const [one, other] = [vi.fn(), vi.fn()];
  const [deaf, stop] = [onSessionChange(one), onSessionChange(other)];
  broadcastSession('in');
  broadcastSession('out', 'another tab');
  await vi.waitFor(() =>
    expect([one.mock.calls, other.mock.calls]).toEqual([[['out']], [['out']]]),
  );
  deaf();
  broadcastSession('sideways' as 'in', 'another tab');
  broadcastSession('in', 'another tab');
  await vi.waitFor(() => expect(other.mock.calls).toEqual([['out'], ['in']]));
  expect(one).toHaveBeenCalledTimes(1);
  stop();
});
