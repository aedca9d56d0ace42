import { IconAlertTriangle } from '@tabler/icons-react';
import { entryOf, valueName, type EnumTable } from '~/api/enums';
import type { Cluster, LimitEffect, Node } from '~/api/schema';
import { lookOf, unknownLook, type Look } from './statuses';

/** What a node does at a limit. One that evicts still serves all requests. */
const REFUSALS: EnumTable<LimitEffect, string | null> = {
  evicts: null,
  refuses_connections: 'Refuses connections',
  refuses_writes: 'Refuses writes',
  refuses_inserts: 'Refuses inserts',
};

/** The API calls a node that is being verified `seeding`, because older clients know no other word. */
export const nodeStatus = (n: Pick<Node, 'status' | 'verifying'>): Node['status'] | 'verifying' =>
  n.verifying ? 'verifying' : n.status;

/** A node that runs but has reached a limit is not shown as good. */
export function nodeLook(n: Pick<Node, 'status' | 'verifying' | 'limits'>): Look {
  const reached = n.status === 'running' ? (n.limits ?? []).filter((l) => l.used >= l.max) : [];
  const word = reached.map((l) => entryOf(REFUSALS, l.effect)).find(Boolean);
  if (word) return { word, tone: 'bad', icon: IconAlertTriangle };
  const other = reached.find((l) => entryOf(REFUSALS, l.effect) === undefined);
  return other ? unknownLook(other.effect) : lookOf('node', nodeStatus(n));
}

/** Whether all nodes accept writes. The endpoint leads to one of them. */
export const isMultiPrimary = (c: Pick<Cluster, 'mode'>): boolean => c.mode === 'multi-primary';

/** Whether the keys are divided among shards, each with its own primary. */
export const isSharded = (c: Pick<Cluster, 'mode'>): boolean => c.mode === 'sharded';

/** Whether the engine fails over by itself, so that there is nothing to set. */
export const hasOwnFailover = (c: Pick<Cluster, 'mode'>): boolean =>
  isMultiPrimary(c) || isSharded(c);

/** Why no node can be rebuilt from another one, or nothing. */
export const resyncBlocked = (c: Cluster): string | undefined =>
  c.nodes.length > (c.shards?.length || 1)
    ? undefined
    : isSharded(c)
      ? 'No shard has a replica.'
      : 'Requires a primary and at least one other node.';

/** The node that the read-write endpoint leads to. */
export const receiver = (nodes: readonly Node[]): Node | undefined =>
  nodes.find((n) => n.receives_clients) ?? nodes.find((n) => n.role === 'primary');

export function roleText(c: Pick<Cluster, 'mode'>, n: Node): string {
  const role = valueName(n.role);
  if (n.shard) return `${role} of shard ${n.shard}`;
  return isMultiPrimary(c) && n.receives_clients ? `${role}, receives clients` : role;
}
