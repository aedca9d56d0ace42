import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { startEmptyPlanQuery, useStartEmpty } from '../queries';

/** For a cluster whose data is lost. The server refuses if any node has data. */
export function StartEmptyDialog({
  project,
  cluster,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}) {
  const { data, error, isPending, refetch } = useQuery(startEmptyPlanQuery(project, cluster.name));
  const act = useStartEmpty(project, cluster.name);
  const [key] = useState(newIdempotencyKey);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Start ${cluster.name} without data`}
      action="Start empty"
      typed={cluster.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(
          { key, tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      <p style={{ margin: 0 }}>
        Use this if the data of {cluster.name} is lost. It is possible only if no node has data.
      </p>
      {cluster.recoverability.to ? (
        <Sentence tone="warn">
          The data as of <Time at={cluster.recoverability.to} /> can still be restored. To get it
          back, use “Restore” instead.
        </Sentence>
      ) : null}
      {isPending ? <Waiting /> : data ? <PlanText plan={data.plan} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}
