import type { Cluster, ConsoleEnded, ConsoleOpened } from '~/api/schema';
import { receiver } from '~/shared/lib/nodes';

/** Why a console ended. The code is the server's, or `refused` if it did not open the console, or `lost` if the connection failed. */
export interface Ended {
  code: ConsoleEnded['code'] | 'refused' | 'lost';
  reason: string;
}

/** Returns the node for a console: the one with the name or ID `named`, or else the one that gets writes, or else the first. */
export function nodeOf(
  cluster: Pick<Cluster, 'nodes'>,
  named?: string,
): Cluster['nodes'][number] | undefined {
  const found = cluster.nodes.find((n) => n.name === named || n.id === named);
  return found ?? receiver(cluster.nodes) ?? cluster.nodes[0];
}

/** Returns why no console can be opened on this node now, or `undefined` if one can. */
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

const sentences: Record<string, string> = {
  closed: 'Session ended.',
  idle: 'Session ended after 15 min without input.',
  not_allowed: 'Session ended: you are no longer signed in or no longer have the required role.',
  server_stops:
    'Session ended: Mainstay stopped. Databases keep running. An open transaction was rolled back.',
  too_large: 'Session ended: the statement was too long.',
};

/** Returns the sentence that tells the user why the console ended. */
export function endSentence(ended: Ended): string {
  const known = sentences[ended.code];
  if (known) return known;
  // This reason may begin with a name, which must not be capitalized, so it gets a prefix.
  if (ended.code === 'node_gone') return `Session ended: ${ended.reason.replace(/\.$/, '')}.`;
  const reason = ended.reason.charAt(0).toUpperCase() + ended.reason.slice(1);
  return /[.!?]$/.test(reason) ? reason : `${reason}.`;
}

export const greeting = (o: ConsoleOpened): string[] => [
  `${o.engine} ${o.version} on ${o.node}, as ${o.user}${o.database ? `, database ${o.database}` : ''}`,
  ...(o.writable ? [] : ['This replica is read-only.']),
];
