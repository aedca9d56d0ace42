import { queryOptions, useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readWithEtag } from '~/api/client';
import { keys } from '~/api/keys';
import type { MachineOrder, NodeSize, Operation, Plan } from '~/api/schema';
import { trackOperation } from '~/features/operations';

export type NodeVerb = 'add' | 'move' | 'promote' | 'reboot' | 'remove';

/** A plan with the ETag of the object that it was made for. The real request sends the tag as `If-Match`. */
export interface Planned {
  plan: Plan;
  tag?: string;
}

/** An action on a node, with its options. */
interface Act {
  project: string;
  cluster: string;
  /** The name of the node. Absent for `add`. */
  node?: string;
  verb: NodeVerb;
  /** Where a node is added or moved to; without one the server chooses. */
  host?: string;
  /** The shard of a new replica. Without it, the server takes the shard with the fewest nodes. */
  shard?: number;
  /** The size of a new node. Without it, the node is like the others. */
  size?: NodeSize;
  /** The machine to rent for a new node, in place of `host` and `size`. */
  machine?: MachineOrder;
  /** Promote or remove even if data may be lost. */
  force?: boolean;
  /** After a removal, destroy the node's rented machine. */
  destroy?: boolean;
}

/** Loads the ETag of the node, or of the cluster if no node is named. */
async function tagOf({
  project,
  cluster,
  node,
}: Pick<Act, 'project' | 'cluster' | 'node'>): Promise<string | undefined> {
  const query = { project };
  if (!node)
    return (
      await readWithEtag(
        api.GET('/api/v1/clusters/{id}', { params: { path: { id: cluster }, query } }),
      )
    ).tag;
  return (
    await readWithEtag(
      api.GET('/api/v1/clusters/{id}/nodes/{node}', {
        params: { path: { id: cluster, node }, query },
      }),
    )
  ).tag;
}

/** Sends the request of an action. With `dry`, the server only returns its plan. `key` is the idempotency key, and `tag` the ETag. */
function send(
  { project, cluster, node = '', verb, host, shard, size, machine, force, destroy }: Act,
  dry: boolean,
  key?: string,
  tag?: string,
): Promise<Plan | Operation> {
  const query = dry ? { project, dry_run: 'true' } : { project };
  const header = { 'If-Match': tag, ...(key ? { 'Idempotency-Key': key } : {}) };
  const path = { id: cluster, node };
  const body = dry ? {} : { confirm: node };
  if (verb === 'add')
    return readBody(
      api.POST('/api/v1/clusters/{id}/nodes', {
        params: { path: { id: cluster }, query, header },
        body: machine ? { shard, machine } : { host, shard, size },
      }),
    );
  if (verb === 'move')
    return readBody(
      api.POST('/api/v1/clusters/{id}/nodes/{node}/move', {
        params: { path, query, header },
        body: { host },
      }),
    );
  if (verb === 'remove')
    return readBody(
      api.DELETE('/api/v1/clusters/{id}/nodes/{node}', {
        params: { path, query, header: { 'If-Match': tag } },
        body: { ...body, destroy: destroy || undefined, allow_data_loss: force || undefined },
      }),
    );
  if (verb === 'promote')
    return readBody(
      api.POST('/api/v1/clusters/{id}/nodes/{node}/promote', {
        params: { path, query, header },
        body: { ...body, allow_data_loss: Boolean(force) },
      }),
    );
  return readBody(
    api.POST(`/api/v1/clusters/{id}/nodes/{node}/${verb}`, {
      params: { path, query, header },
      body,
    }),
  );
}

export const nodePlanQuery = (act: Act) =>
  queryOptions({
    queryKey: keys.plan(act.project, 'clusters', act.cluster, 'node-plan', { ...act }),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf(act);
      return { plan: (await send(act, true)) as Plan, tag };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
  });

export function useNodeAct(act: Act) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, tag }: { key: string; tag?: string }) => send(act, false, key, tag),
    onSuccess: (operation) => trackOperation(client, act.project, operation as Operation),
  });
}

export const resyncPlanQuery = (
  project: string,
  cluster: string,
  nodes: readonly string[],
  rewind: boolean,
) =>
  queryOptions({
    queryKey: keys.plan(project, 'clusters', cluster, 'resync', { nodes, rewind }),
    queryFn: async (): Promise<Planned> => {
      const tag = await tagOf({ project, cluster });
      const params = { path: { id: cluster }, query: { project, dry_run: 'true' } };
      return {
        plan: (await readBody(
          api.POST('/api/v1/clusters/{id}/resync', { params, body: { nodes: [...nodes], rewind } }),
        )) as Plan,
        tag,
      };
    },
    gcTime: 0,
    staleTime: 0,
    retry: false,
    enabled: nodes.length > 0,
  });

export function useResync(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({
      key,
      tag,
      nodes,
      rewind,
    }: {
      key: string;
      tag?: string;
      nodes: readonly string[];
      rewind: boolean;
    }) =>
      readBody(
        api.POST('/api/v1/clusters/{id}/resync', {
          params: {
            path: { id: cluster },
            query: { project },
            header: { 'Idempotency-Key': key, 'If-Match': tag },
          },
          body: { nodes: [...nodes], rewind, confirm: cluster },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
}
