import { expect, it } from 'vitest';
import { failoverText, PROMISE } from './failover';

it('promises nothing that is switched off, or that nobody is there for', () => {
  expect(failoverText(true, 1)).toBe(PROMISE);
  expect(failoverText(true, 2)).toBe(`${PROMISE} 2 replicas can take over.`);
  expect(failoverText(true, 1, true)).toBe(`${PROMISE} If the whole host of the primary is lost, failover is not automatic.`);
  expect(failoverText(false, 2)).toBe('If the primary fails, promote a replica.');
  expect(failoverText(true, 0)).toBe('No replica can take over.');
});
