import { useState } from 'react';
import { Checkbox, Group, NativeSelect, Radio } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster, Node, Operation } from '~/api/schema';
import { enginesQuery } from '~/features/clusters';
import { useHosts } from '~/features/hosts';
import { HostSelect } from '~/features/hosts/ui/HostSelect';
import { isSizeUnreadable, NO_SIZE, SizeFields, sizeOf } from '~/features/maintenance';
import { OperationDialog } from '~/features/operations/ui/OperationDialog';
import {
  MachinePicker,
  monthlyText,
  useFreshPrices,
  useProviders,
  useReloadProviders,
  useRented,
  type MachineDraft,
} from '~/features/providers';
import { PROMOTE_ANYWAY, REMOVE_ANYWAY } from '~/shared/lib/actions';
import { count } from '~/shared/lib/bytes';
import { useDraft } from '~/shared/lib/draft';
import { isMultiPrimary, isSharded } from '~/shared/lib/nodes';
import { useStanding } from '~/shared/lib/role';
import { useSettled } from '~/shared/lib/settled';
import { duration } from '~/shared/lib/time';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { lagAmount } from '~/shared/ui/Lag';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { promotionHint } from '../model';
import { nodePlanQuery, useNodeAct, type NodeVerb } from '../queries';

interface Props {
  project: string;
  cluster: Cluster;
  verb: NodeVerb;
  node?: string;
  onClose: () => void;
}

const titles: Record<NodeVerb, string> = {
  add: 'Add a node to',
  move: 'Move',
  promote: 'Promote',
  reboot: 'Restart',
  remove: 'Remove',
};

/** Says how far a replica is behind its primary. Only the server knows whether data would be lost, as not all data is replicated. */
function lagSentence(node?: Node): string {
  if (!node || node.lag_bytes === null || node.lag_bytes === undefined)
    return 'The replication lag is unknown.';
  if (node.lag_bytes === 0) return 'The replica has no lag.';
  return `The replica is ${lagAmount(node)} (${duration(node.lag_seconds ?? 0)}) behind. It catches up before it is promoted.`;
}

/** Describes an action in a sharded cluster. Returns `undefined` if the general description applies. */
function describeInShard(verb: NodeVerb, cluster: Cluster, node?: Node): string | undefined {
  const shard = cluster.shards?.find((s) => s.number === node?.shard);
  if (verb === 'add')
    return 'The new replica gets a copy of the keys of one shard. There is no downtime.';
  if (!node || !shard) return undefined;
  if (verb === 'promote')
    return `${node.name} replaces ${shard.primary} as the primary of shard ${shard.number}. ${lagSentence(node)}`;
  if (verb === 'remove')
    return `${node.name} is removed from shard ${shard.number}, and its data is deleted. ${shard.nodes.length > 2 ? 'The other nodes of the shard keep their data.' : `The primary ${shard.primary} keeps its data, and has no replica left.`}`;
  if (verb === 'reboot' && node.role === 'primary')
    return `${node.name} is the primary of shard ${shard.number}: its sessions are closed, and the keys of this shard are unavailable until it has restarted or a replica has taken over.`;
  return undefined;
}

/** Describes what an action does to the node and its clients. `keepsSessions` says whether the engine's connections survive a promotion. */
function describeAction(
  verb: NodeVerb,
  cluster: Cluster,
  keepsSessions: boolean,
  node?: Node,
): string {
  if (isMultiPrimary(cluster) && verb === 'add')
    return `The new node gets a copy of the data of ${cluster.name}. After that, it accepts writes like the others.`;
  if (isMultiPrimary(cluster) && verb === 'reboot')
    return `${node?.name} will restart, and its sessions will be closed. During the restart, clients are sent to another node.`;
  const ofShard = isSharded(cluster) && describeInShard(verb, cluster, node);
  if (ofShard) return ofShard;
  const primary = cluster.nodes.find((n) => n.role === 'primary');
  switch (verb) {
    case 'add':
      return `The new replica gets a copy of the data of ${cluster.name}. ${cluster.engine === 'keycloak' ? 'It receives clients only if it becomes the primary.' : 'It receives clients after it has caught up.'} There is no downtime.`;
    case 'move':
      return `A new node with a new name gets a copy of the data on another host. After it has caught up, ${node?.name} is removed from host ${node?.host}.`;
    case 'promote':
      return `This node becomes the primary, and ${primary?.name ?? 'the current primary'} becomes a replica. ${lagSentence(node)} ${keepsSessions ? 'Connections wait and then continue on the new primary. Those that cannot move are closed.' : 'New connections wait. Open connections are closed, and clients must connect again.'}`;
    case 'reboot':
      return node?.role === 'primary'
        ? `${node.name} is the primary: its sessions are closed, and it accepts no writes until the restart is complete.`
        : `${node?.name} will restart, and its sessions will be closed. The primary keeps running.`;
    case 'remove':
      return `${node?.name} will be removed from the cluster, and its data will be deleted. The other nodes keep running and keep their data.`;
  }
}

/**
 * Adds, moves, promotes, restarts or removes a node, after showing the server's plan. A promotion and a removal are confirmed by typing the
 * node's name.
 */
export function NodeDialog({ project, cluster, verb, node, onClose }: Props) {
  const hosts = useHosts(project);
  const draftName = `node-${verb}-${node ?? ''}`;
  const [host, setHost] = useDraft<string | undefined>(`${draftName}-host`, undefined);
  const [shard, setShard] = useDraft<number | undefined>(`${draftName}-shard`, undefined);
  const [force, setForce] = useState(false);
  const [choice, setChoice] = useDraft('node-size', NO_SIZE);
  const { settled: size, current } = useSettled(sizeOf(choice));
  const keepsSessions =
    useQuery(enginesQuery(project))
      .data?.items.find((e) => e.name === cluster.engine)
      ?.capabilities.includes('sessions') ?? false;
  const [machine, setMachine] = useDraft<MachineDraft | undefined>(
    `${draftName}-machine`,
    undefined,
  );
  const providers = useProviders(project);
  const rented = useRented(project, machine);
  const lacksSize = rented ? !rented.order : isSizeUnreadable(choice);
  const currentNode = cluster.nodes.find((n) => n.name === node);
  const { administrator } = useStanding();
  // The rented host that the removal leaves without nodes. An administrator can destroy its machine in the same step.
  const emptiedHost =
    verb === 'remove' && administrator
      ? hosts.find(
          (h) => h.name === currentNode?.host && h.machine && h.node_count === 1 && !h.first,
        )
      : undefined;
  const [destroy, setDestroy] = useState(false);
  const act = {
    project,
    cluster: cluster.name,
    node,
    verb,
    host,
    shard,
    size,
    machine: rented?.order,
    force,
    destroy: destroy && emptiedHost !== undefined,
  };
  // The operation that also destroys a machine. The dialog stays open and shows its progress.
  const [destroying, setDestroying] = useState<Operation>();
  const reloadProviders = useReloadProviders();
  const offersHosts = (verb === 'add' || verb === 'move') && hosts.length > 1 && !rented;
  const inShard = isSharded(cluster) && (verb === 'add' || verb === 'promote');
  const { data, error, isPending, refetch } = useQuery({
    ...nodePlanQuery(act),
    enabled: !lacksSize && !destroying,
  });
  const run = useNodeAct(act);
  useFreshPrices(error);
  useFreshPrices(run.error);
  const [key] = useState(newIdempotencyKey);
  const target = node ?? cluster.name;
  const started = (operation: unknown) =>
    act.destroy ? setDestroying(operation as Operation) : onClose();
  // 412 means that the node or the cluster changed after the plan was made, so the plan is loaded again.
  const confirm = () =>
    run.mutate(
      { key, tag: data?.tag },
      { onSuccess: started, onError: (e) => void (isProblem(e, 412) && refetch()) },
    );
  const button = verb === 'add' ? 'Add node' : `${titles[verb]} ${target}`;
  if (destroying)
    return (
      <OperationDialog
        project={project}
        operation={destroying}
        onEnd={reloadProviders}
        onClose={onClose}
      />
    );
  const plan = data?.plan;
  const refusal = [error, run.error].find((e) => isProblem(e));
  // No option overrides this refusal.
  const isRefusedAsPrimary = refusal?.code === 'is_primary';
  const mayHaveOnlyCopy = [error, run.error].some(
    (e) => isProblem(e) && ['only_copy', 'coverage_unknown', 'would_lose_data'].includes(e.code),
  );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${titles[verb]} ${target}`}
      action={button}
      typed={verb === 'promote' || verb === 'remove' ? node : undefined}
      danger={verb === 'remove' || force}
      busy={run.isPending}
      error={run.error}
      blocked={
        lacksSize
          ? 'Choose a plan.'
          : error
            ? error.message
            : data && current
              ? undefined
              : 'Checking what will change…'
      }
      onConfirm={confirm}
    >
      {force || isRefusedAsPrimary || (node && !currentNode) ? null : (
        <p style={{ margin: 0 }}>{describeAction(verb, cluster, keepsSessions, currentNode)}</p>
      )}
      {inShard && verb === 'add' ? (
        <NativeSelect
          label="Shard"
          description="Automatic: the shard with the fewest nodes."
          data={[
            { value: '', label: 'Automatic' },
            ...(cluster.shards ?? []).map((s) => ({
              value: String(s.number),
              label: `Shard ${s.number} (${count(s.nodes.length, 'node')})`,
            })),
          ]}
          value={shard ?? ''}
          onChange={(event) => setShard(Number(event.currentTarget.value) || undefined)}
        />
      ) : null}
      {verb === 'add' && providers?.length ? (
        <Radio.Group
          label="Location"
          value={rented ? 'new' : 'existing'}
          onChange={(where) => setMachine(where === 'new' ? {} : undefined)}
        >
          <Group gap="md" mt={4}>
            <Radio value="existing" label="Existing host" />
            <Radio value="new" label="New machine" />
          </Group>
        </Radio.Group>
      ) : null}
      {rented ? <MachinePicker project={project} value={rented} onChange={setMachine} /> : null}
      {offersHosts ? (
        <HostSelect
          hosts={hosts}
          automatic={`if possible, a host and a region without a node of this ${isSharded(cluster) ? 'shard' : 'cluster'}.`}
          current={currentNode?.host}
          value={host}
          onChange={setHost}
        />
      ) : null}
      {verb === 'add' && !rented ? (
        <SizeFields
          project={project}
          cluster={cluster}
          none="Same as the cluster"
          value={choice}
          error={run.error ?? error}
          onChange={setChoice}
        />
      ) : null}
      {emptiedHost ? (
        <Checkbox
          label="Also destroy the machine"
          description={`Host ${emptiedHost.name} is removed, its disk is deleted, and you stop paying for it. ${monthlyText(emptiedHost.machine?.price)}.${hosts.length === 3 ? ' Failover between hosts ends, as it needs three hosts.' : ''}`}
          checked={destroy}
          onChange={(event) => setDestroy(event.currentTarget.checked)}
        />
      ) : null}
      {lacksSize ? null : isPending ? (
        <Waiting />
      ) : plan ? (
        <PlanText
          plan={plan}
          summary={
            rented !== undefined ||
            offersHosts ||
            inShard ||
            force ||
            act.destroy ||
            size !== undefined
          }
        />
      ) : (
        <ActError error={error} />
      )}
      {verb === 'promote' && (force || (error && !isRefusedAsPrimary) || mayHaveOnlyCopy) ? (
        <Checkbox
          label={PROMOTE_ANYWAY}
          description={promotionHint(plan?.kind, refusal?.code)}
          checked={force}
          onChange={(event) => setForce(event.currentTarget.checked)}
        />
      ) : null}
      {verb === 'remove' && (force || mayHaveOnlyCopy) ? (
        <Checkbox
          label={REMOVE_ANYWAY}
          description="Data that only this node has is deleted permanently."
          checked={force}
          onChange={(event) => {
            run.reset();
            setForce(event.currentTarget.checked);
          }}
        />
      ) : null}
    </ConfirmDialog>
  );
}
