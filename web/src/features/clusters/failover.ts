import type { Cluster } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import type { ServerText } from '~/shared/lib/messages';
import { USUAL_SHARDS } from '~/shared/lib/shards';
import type { Tone } from '~/shared/lib/statuses';

export const PROMISE = 'If the primary does not come back, a replica takes over automatically.';

const NEEDS_ETCD = 'Failover between hosts needs three hosts with etcd installed.';

/** The text about failover for a cluster in which all nodes accept writes. */
export const SENT_PAST = 'If a node fails, clients are sent to another one automatically.';

/** What the wizard says about a cluster that is not created yet. An existing cluster has the server's `failover`. `spread`: its nodes will be on several hosts. */
export function failoverText(on: boolean, replicas: number, spread = false): string {
  if (!on) return 'If the primary fails, promote a replica.';
  if (replicas === 0) return 'No replica can take over.';
  const text = replicas === 1 ? PROMISE : `${PROMISE} ${count(replicas, 'replica')} can take over.`;
  return spread ? `${text} ${NEEDS_ETCD}` : text;
}

/** The same for a sharded cluster. `alone`: how many of its shards have no running replica. */
export function shardFailoverText(shards: number, alone: number): string {
  if (alone === shards) return failoverText(true, 0);
  if (shards < USUAL_SHARDS)
    return `With fewer than ${USUAL_SHARDS} shards, no replica takes over automatically.`;
  const text =
    'If the primary of a shard fails, one of its replicas takes over automatically. This cannot be turned off.';
  return alone === 0
    ? text
    : `${text} ${count(alone, 'shard has', 'shards have')} no running replica.`;
}

/** Whether the cluster continues by itself if a host is lost now, and why. The server gives no reason while there is one host. */
export function hostLossLook(
  c: Pick<Cluster, 'survives_host_loss' | 'host_failover'>,
): { tone: Tone; word: string } & ServerText {
  if (!c.host_failover) return { tone: 'idle', word: 'No', text: 'Mainstay has only one host.' };
  return {
    tone: c.survives_host_loss ? 'good' : 'warn',
    word: c.survives_host_loss ? 'Yes' : 'No',
    text: c.host_failover.sentence,
    actions: c.host_failover.actions,
  };
}
