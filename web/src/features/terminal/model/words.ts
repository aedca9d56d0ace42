import type { Cluster, ConsoleEnded, ConsoleOpened } from '~/api/schema';
import { receiver } from '~/shared/lib/nodes';

/** How a terminal ended: as the server says, or without a word of it. */
export interface Ended {
  code: ConsoleEnded['code'] | 'refused' | 'lost';
  reason: string;
}

/** The node that a terminal is opened on where none is named: writes go there. */
export function nodeOf(
  cluster: Pick<Cluster, 'nodes'>,
  named?: string,
): Cluster['nodes'][number] | undefined {
  const found = cluster.nodes.find((n) => n.name === named || n.id === named);
  return found ?? receiver(cluster.nodes) ?? cluster.nodes[0];
}

/** Why none can be opened there now. */
export function blocked(
  cluster: Pick<Cluster, 'name' | 'status'>,
  node: Cluster['nodes'][number] | undefined,
): string | undefined {
  if (cluster.status === 'deleted') return `${cluster.name} was deleted.`;
  if (cluster.status === 'stopped') return `${cluster.name} is stopped. Start it first.`;
  if (!node) return `${cluster.name} has no node yet.`;
  if (['creating', 'stopped', 'failed'].includes(node.status))
    return `${node.name} is not running.`;
  return undefined;
}

const own: Record<string, string> = {
  closed: 'Session ended.',
  idle: 'Session ended after 15 min without input.',
  not_allowed: 'Session ended: you are no longer signed in or no longer have the required role.',
  server_stops:
    'Session ended: Mainstay stopped. Databases keep running. An open transaction was rolled back.',
  too_large: 'Session ended: the statement was too long.',
};

/** One sentence that says why. */
export function endSentence(ended: Ended): string {
  const known = own[ended.code];
  if (known) return known;
  // A name stays as it is, at the beginning of a sentence too.
  if (ended.code === 'node_gone') return `Session ended: ${ended.reason.replace(/\.$/, '')}.`;
  const reason = ended.reason.charAt(0).toUpperCase() + ended.reason.slice(1);
  return /[.!?]$/.test(reason) ? reason : `${reason}.`;
}

export const greeting = (o: ConsoleOpened): string[] => [
  `${o.engine} ${o.version} on ${o.node}, as ${o.user}${o.database ? `, database ${o.database}` : ''}`,
  ...(o.writable ? [] : ['This replica is read-only.']),
];
