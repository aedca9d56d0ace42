import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Storage } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { rekeyPlanQuery, useRekeyStorage } from '../queries';

/** Confirms the change of a storage's master keys, which may be compromised. New backups then go to new repositories with new keys. */
export function RekeyDialog({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: Storage;
  onClose: () => void;
}) {
  const { data, error, isPending, refetch } = useQuery(rekeyPlanQuery(project, storage.name));
  const act = useRekeyStorage(project, storage.name);
  const [key] = useState(newIdempotencyKey);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Change the encryption key of ${storage.name}`}
      action="Change encryption key"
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
