import { expect, it } from 'vitest';
import type { HostFailover } from '~/api/schema';
import { failoverText, hostLossLook, PROMISE, shardFailoverText } from './failover';

it('promises nothing that is switched off, or that nobody is there for', () => {
  expect(failoverText(true, 1)).toBe(PROMISE);
  expect(failoverText(true, 2)).toBe(`${PROMISE} 2 replicas can take over.`);
  expect(failoverText(true, 1, true)).toBe(
    `${PROMISE} Failover between hosts needs three hosts with etcd installed.`,
  );
  expect(failoverText(false, 2)).toBe('If the primary fails, promote a replica.');
  expect(failoverText(true, 0)).toBe('No replica can take over.');
});

it('promises a failover only to three shards with replicas', () => {
  expect(shardFailoverText(3, 0)).toMatch(
    /takes over automatically\. This cannot be turned off\.$/,
  );
  expect(shardFailoverText(3, 1)).toMatch(/ 1 shard has no running replica\.$/);
  expect(shardFailoverText(3, 3)).toBe('No replica can take over.');
  expect(shardFailoverText(2, 0)).toMatch(/^With fewer than 3 shards/);
});

it('shows the loss of a host as good only if the cluster survives it', () => {
  const host_failover = { sentence: 'a replica takes over' } as HostFailover;
  expect(hostLossLook({ survives_host_loss: true, host_failover })).toEqual({
    tone: 'good',
    word: 'Yes',
    text: host_failover.sentence,
  });
  expect(hostLossLook({ survives_host_loss: false, host_failover })).toMatchObject({
    tone: 'warn',
    word: 'No',
  });
  expect(hostLossLook({ survives_host_loss: false })).toMatchObject({ tone: 'idle', word: 'No' });
});
