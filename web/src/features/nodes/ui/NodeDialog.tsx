import { useState } from 'react';
import { Checkbox } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster, Node } from '~/api/schema';
import { enginesQuery } from '~/features/clusters';
import { HostSelect, useHosts } from '~/features/hosts';
import { NO_SIZE, SizeFields, sizeOf } from '~/features/maintenance';
import { isMultiPrimary } from '~/shared/lib/nodes';
import { useSettled } from '~/shared/lib/settled';
import { duration } from '~/shared/lib/time';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { lagAmount } from '~/shared/ui/Lag';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { nodePlanQuery, useNodeAct, type NodeVerb } from '../queries';

interface Props {
  project: string;
  cluster: Cluster;
  verb: NodeVerb;
  node?: string;
  onClose: () => void;
}

const titles: Record<NodeVerb, string> = { add: 'Add a node to', move: 'Move', promote: 'Promote', reboot: 'Restart', remove: 'Remove' };

function behind(node?: Node): string {
  if (!node || node.lag_bytes === null || node.lag_bytes === undefined) return 'The replication lag is unknown.';
  const lag = `${lagAmount(node)} (${duration(node.lag_seconds ?? 0)}) behind`;
  return node.lag_bytes === 0 ? `The replica is ${lag}: no data is lost.` : `The replica is ${lag}. It catches up before it is promoted.`;
}

function says(verb: NodeVerb, cluster: Cluster, keeps: boolean, node?: Node): string {
  if (isMultiPrimary(cluster) && verb === 'add') return `The new node gets a copy of the data of ${cluster.name}. After that, it accepts writes like the others.`;
  if (isMultiPrimary(cluster) && verb === 'reboot') return `${node?.name} restarts, and its sessions are closed. During the restart, clients are sent to another node.`;
  const primary = cluster.nodes.find((n) => n.role === 'primary');
  switch (verb) {
    case 'add':
      return `The new replica gets a copy of the data of ${cluster.name}. ${cluster.engine === 'keycloak' ? 'It receives clients only if it becomes the primary.' : 'It receives clients after it has caught up.'} There is no downtime.`;
    case 'move':
      return `A new node with a new name gets a copy of the data on another host. After it has caught up, ${node?.name} is removed from host ${node?.host}.`;
    case 'promote':
      return `This node becomes the primary, and ${primary?.name ?? 'the current primary'} becomes a replica. ${behind(node)} ${keeps ? 'Connections wait and then continue on the new primary. Those that cannot move are closed.' : 'New connections wait. Open connections are closed, and clients must connect again.'}`;
    case 'reboot':
      return node?.role === 'primary'
        ? `${node.name} is the primary: its sessions are closed, and it accepts no writes until the restart is complete.`
        : `${node?.name} restarts, and its sessions are closed. The primary keeps running.`;
    case 'remove':
      return `${node?.name} is removed from the cluster, and its data is deleted. The other nodes keep running and keep their data.`;
  }
}

/** An act on a node, with its plan; what takes something away wants the node's name. */
export function NodeDialog({ project, cluster, verb, node, onClose }: Props) {
  const hosts = useHosts(project);
  const [host, setHost] = useState<string>();
  const [force, setForce] = useState(false);
  const [choice, setChoice] = useState(NO_SIZE);
  const { settled: size, current } = useSettled(sizeOf(choice));
  const keeps = useQuery(enginesQuery(project)).data?.items.find((e) => e.name === cluster.engine)?.capabilities.includes('sessions') ?? false;
  const act = { project, cluster: cluster.name, node, verb, host, size, force };
  const found = cluster.nodes.find((n) => n.name === node);
  const placing = (verb === 'add' || verb === 'move') && hosts.length > 1;
  const { data, error, isPending, refetch } = useQuery(nodePlanQuery(act));
  const run = useNodeAct(act);
  const [key] = useState(newKey);
  const target = node ?? cluster.name;
  const confirm = () => run.mutate({ key, tag: data?.tag }, { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) });
  const button = verb === 'add' ? 'Add node' : `${titles[verb]} ${target}`;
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
      blocked={error ? error.message : data && current ? undefined : 'Checking what will change…'}
      onConfirm={confirm}
    >
      {force ? null : <p style={{ margin: 0 }}>{says(verb, cluster, keeps, found)}</p>}
      {placing && !isMultiPrimary(cluster) ? <HostSelect hosts={hosts} automatic="if possible, a host and a region without a node of this cluster." current={found?.host} value={host} onChange={setHost} /> : null}
      {verb === 'add' ? <SizeFields project={project} cluster={cluster} none="Same as the cluster" value={choice} onChange={setChoice} /> : null}
      {isPending ? <Waiting /> : data ? <PlanText plan={data.plan} summary={placing || force || size !== undefined} /> : <ActError error={error} />}
      {verb === 'promote' && (force || error) ? (
        <Checkbox
          label="Promote even if recent writes may be lost"
          description="If the host of the primary does not answer, make sure that this machine is off."
          checked={force}
          onChange={(event) => setForce(event.currentTarget.checked)}
        />
      ) : null}
    </ConfirmDialog>
  );
}
