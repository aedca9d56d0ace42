import { expect, it } from 'vitest';
import { errorOf, failureText, statusOf } from './failure';

it('says what failed in one sentence', () => {
  const failed = {
    status: 'failed',
    failure: 'could not resize shop: the disk is full',
    error: { message: 'the disk is full' },
  };
  expect(failureText(failed as never)).toBe('Could not resize shop: the disk is full.');
});

it('does not call a cancellation a failure', () => {
  const run = { status: 'failed', cancelled: true, error: 'cancelled' };
  expect([statusOf(run), errorOf(run)]).toEqual(['cancelled', undefined]);
  expect(statusOf({ ...run, status: 'deleting' })).toBe('deleting');
  expect(
    failureText({ status: 'cancelled', error: { message: 'cancelled' } } as never),
  ).toBeUndefined();
});
