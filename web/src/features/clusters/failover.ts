import { count } from '~/shared/lib/bytes';

export const PROMISE = 'If the primary does not come back, a replica takes over automatically.';

const NOT_FOR_HOSTS = 'If the whole host of the primary is lost, failover is not automatic.';

/** Where all nodes accept writes. */
export const SENT_PAST = 'If a node fails, clients are sent to another one automatically.';

/** What becomes of a cluster whose primary is lost. The wizard and the cluster's page both say this. `spread`: its nodes are on several hosts. */
export function failoverText(on: boolean, replicas: number, spread = false): string {
  if (!on) return 'If the primary fails, promote a replica.';
  if (replicas === 0) return 'No replica can take over.';
  const text = replicas === 1 ? PROMISE : `${PROMISE} ${count(replicas, 'replica')} can take over.`;
  return spread ? `${text} ${NOT_FOR_HOSTS}` : text;
}
