import { expect, it } from 'vitest';
import { failoverText, hostFailoverLook, PROMISE } from './failover';

it('promises nothing that is switched off, or that nobody is there for', () => {
  expect(failoverText(true, 1)).toBe(PROMISE);
  expect(failoverText(true, 2)).toBe(`${PROMISE} 2 replicas can take over.`);
  expect(failoverText(true, 1, true)).toBe(`${PROMISE} Failover between hosts needs three hosts with etcd installed.`);
  expect(failoverText(false, 2)).toBe('If the primary fails, promote a replica.');
  expect(failoverText(true, 0)).toBe('No replica can take over.');
});

it('shows failover between hosts as good only when it is ready', () => {
  expect(hostFailoverLook({ ready: true, sentence: 'a replica takes over' })).toEqual({ tone: 'good', word: 'Ready', text: 'A replica takes over.' });
  expect(hostFailoverLook({ ready: false, sentence: 'no replica takes over' })).toMatchObject({ tone: 'warn', word: 'Not ready' });
});
