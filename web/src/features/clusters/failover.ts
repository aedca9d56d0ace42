import type { HostFailover } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { asSentence } from '~/shared/lib/localTimes';
import type { Tone } from '~/shared/lib/statuses';

export const PROMISE = 'If the primary does not come back, a replica takes over automatically.';

const NEEDS_ETCD = 'Failover between hosts needs three hosts with etcd installed.';

/** Where all nodes accept writes. */
export const SENT_PAST = 'If a node fails, clients are sent to another one automatically.';

/** What becomes of a cluster whose primary is lost. The wizard and the cluster's page both say this. `spread`: its nodes will be on several hosts. */
export function failoverText(on: boolean, replicas: number, spread = false): string {
  if (!on) return 'If the primary fails, promote a replica.';
  if (replicas === 0) return 'No replica can take over.';
  const text = replicas === 1 ? PROMISE : `${PROMISE} ${count(replicas, 'replica')} can take over.`;
  return spread ? `${text} ${NEEDS_ETCD}` : text;
}

/** What happens if the host of the primary is lost now. */
export function hostFailoverLook(f: Pick<HostFailover, 'ready' | 'sentence'>): { tone: Tone; word: string; text: string } {
  return { tone: f.ready ? 'good' : 'warn', word: f.ready ? 'Ready' : 'Not ready', text: asSentence(f.sentence) };
}
