import { useState } from 'react';
import { Checkbox, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { isMultiPrimary, isSharded, receiver } from '~/shared/lib/nodes';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { resyncNote } from '../model';
import { resyncPlanQuery, useResync } from '../queries';

/** Replaces the data of nodes by a copy of the data of the node that receives writes. */
export function ResyncDialog({
  project,
  cluster,
  node,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  node?: string;
  onClose: () => void;
}) {
  const primary = receiver(cluster.nodes);
  const sharded = isSharded(cluster);
  const candidates = cluster.nodes.filter((n) => (sharded ? n.role !== 'primary' : n !== primary));
  const noun = isMultiPrimary(cluster) ? 'node' : 'replica';
  const fenced = candidates.filter((n) => n.status === 'fenced');
  // Preselects the named node, or else the fenced nodes, or else all candidates. A fenced node is a former primary.
  const [nodes, setNodes] = useState(
    (node
      ? candidates.filter((n) => n.name === node)
      : fenced.length > 0
        ? fenced
        : candidates
    ).map((n) => n.name),
  );
  const [wantsRewind, setWantsRewind] = useState(true);
  const hasFenced = fenced.some((n) => nodes.includes(n.name));
  const rewind = wantsRewind && hasFenced;
  const { data, error, isLoading, refetch } = useQuery(
    resyncPlanQuery(project, cluster.name, nodes, rewind),
  );
  const act = useResync(project, cluster.name);
  const [key] = useState(newIdempotencyKey);
  const blocked =
    nodes.length === 0
      ? `Choose at least one ${noun}.`
      : error
        ? error.message
        : data
          ? undefined
          : 'Checking what will change…';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Resync ${cluster.name}`}
      action={`Resync ${count(nodes.length, noun)}`}
      typed={cluster.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={blocked}
      onConfirm={() =>
        act.mutate(
          { key, tag: data?.tag, nodes, rewind },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      <p style={{ margin: 0 }}>
        The data on the selected {noun}s will be replaced by a copy of{' '}
        {sharded ? 'the primary of their shard' : (primary?.name ?? 'the primary')}, one node at a
        time.{' '}
        {rewind
          ? 'Writes that exist only on a fenced node are kept aside on its host.'
          : 'Writes that exist only on these nodes will be lost. The old data is kept until the copies are healthy.'}
      </p>
      <Checkbox.Group
        label={noun === 'node' ? 'Nodes' : 'Replicas'}
        value={nodes}
        onChange={setNodes}
      >
        <Stack gap="xs" mt={4}>
          {candidates.map((n) => (
            <Checkbox
              key={n.id}
              value={n.name}
              label={n.name}
              description={resyncNote(cluster, n)}
            />
          ))}
        </Stack>
      </Checkbox.Group>
      {hasFenced && (
        <Checkbox
          label="Rewind the former primary"
          description="Mainstay copies only the data that differs. If that is not possible, it copies all data."
          checked={wantsRewind}
          onChange={(e) => setWantsRewind(e.currentTarget.checked)}
        />
      )}
      {isLoading ? (
        <Waiting />
      ) : data ? (
        <PlanText plan={data.plan} summary={false} />
      ) : (
        <ActError error={error} />
      )}
    </ConfirmDialog>
  );
}
