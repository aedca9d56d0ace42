import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import {
  finalizeUpgradePlanQuery,
  upgradePlanQuery,
  useFinalizeUpgrade,
  useUpgrade,
} from '../queries';

interface Props {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}

/** Enables the features of the new minor version, which cannot be undone. */
export function FinalizeUpgradeDialog({ project, cluster, onClose }: Props) {
  const { data, error, isPending, refetch } = useQuery(
    finalizeUpgradePlanQuery(project, cluster.name),
  );
  const act = useFinalizeUpgrade(project, cluster.name);
  const [key] = useState(newIdempotencyKey);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Finalize the upgrade of ${cluster.name}`}
      action="Finalize upgrade"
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
      {isPending ? <Waiting /> : data ? <PlanText plan={data.plan} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}

/** Restarts all nodes with the version of an upgrade that has stopped halfway. */
export function ContinueUpgradeDialog({ project, cluster, onClose }: Props) {
  const { data, error, isPending, refetch } = useQuery(
    upgradePlanQuery(project, cluster.name, cluster.version, false),
  );
  const act = useUpgrade(project, cluster.name);
  const [key] = useState(newIdempotencyKey);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Continue the upgrade of ${cluster.name}`}
      action="Continue upgrade"
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(
          { to: cluster.version, rehearse_only: false, key, tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      {isPending ? <Waiting /> : data ? <PlanText plan={data.plan} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}
