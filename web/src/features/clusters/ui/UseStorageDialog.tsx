import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Cluster } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { addToStoragesPlanQuery, useAddToStorages } from '../queries';

/** Sends the cluster's backups and WAL archive to one more storage, beginning with a backup now. */
export function UseStorageDialog({
  project,
  cluster,
  storage,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  storage: string;
  onClose: () => void;
}) {
  const { data, error, isPending } = useQuery(
    addToStoragesPlanQuery(project, cluster.name, storage),
  );
  const act = useAddToStorages(project, cluster.name, storage);
  const [key] = useState(newIdempotencyKey);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Back up ${cluster.name} to ${storage}`}
      action="Back up off-site"
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() => act.mutate(key, { onSuccess: onClose })}
    >
      {isPending ? <Waiting /> : data ? <PlanText plan={data} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}
