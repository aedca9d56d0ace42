import type { Cluster, Node } from '~/api/schema';
import { sizeText } from '~/features/clusters/create';
import { nodeStatus, roleText } from '~/shared/lib/nodes';
import { lookOf } from '~/shared/lib/statuses';

/**
 * Returns the warning below the checkbox that allows a promotion to lose data. `kind` is the operation in the server's plan. If the server
 * has refused to make a plan, its error `code` decides.
 */
export function promotionHint(kind: string | undefined, code: string | undefined): string {
  // A planned promotion hands over from a primary that answers, and loses only what is not replicated.
  const isPlanned = kind ? kind === 'promote' : code === 'would_lose_data';
  return isPlanned
    ? 'What is not replicated is lost, however old it is.'
    : 'If the host of the primary does not answer, make sure that this machine is off.';
}

/** What the resync dialog says about a node, so that one that needs a resync stands out. */
export function resyncNote(c: Cluster, n: Node): string {
  if (n.status === 'fenced')
    return 'Fenced: this former primary serves no clients until it is resynced.';
  return `${roleText(c, n)}, ${lookOf('node', nodeStatus(n)).word.toLowerCase()}`;
}

export const planName = (n: Node): string =>
  n.size ? `${n.size.title}: ${sizeText(n.size)}` : 'Whole machine';

export type Edge = 'streaming' | 'catching_up' | 'no_news';

/** Returns the state of replication to the node. The topology draws `streaming` solid, `catching_up` dashed and `no_news` dotted. */
export function edge(n: Node): Edge {
  // One of several primaries has no lag.
  const lag = n.role === 'primary' ? 0 : n.lag_bytes;
  if (lookOf('node', n.status).tone === 'unknown' || lag === null || lag === undefined)
    return nodeStatus(n) === 'seeding' || n.status === 'creating' ? 'catching_up' : 'no_news';
  return n.status === 'running' || n.verifying ? 'streaming' : 'catching_up';
}
