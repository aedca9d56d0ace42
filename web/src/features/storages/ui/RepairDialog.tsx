import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Storage } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { repairPlanQuery, useRepairStorage } from '../queries';

/** Starts the repair of a storage, after showing its plan. */
export function RepairDialog({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: Storage;
  onClose: () => void;
}) {
  const { data, error, isPending } = useQuery(repairPlanQuery(project, storage.name));
  const act = useRepairStorage(project, storage.name);
  const [key] = useState(newIdempotencyKey);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Repair storage ${storage.name}`}
      action="Repair"
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() => act.mutate(key, { onSuccess: onClose })}
    >
      {isPending ? <Waiting /> : data ? <PlanText plan={data} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}
