import { useQuery } from '@tanstack/react-query';
import type { Storage } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { retirePlanQuery, useRetireStorage } from '../queries';

/** Forgets a lost storage, although backups, schedules or WAL archives still refer to it. */
export function RetireStorageDialog({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: Storage;
  onClose: () => void;
}) {
  const { data, error, isPending } = useQuery(retirePlanQuery(project, storage.name));
  const act = useRetireStorage(project, storage.name);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Retire ${storage.name}`}
      action="Retire storage"
      typed={storage.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() => act.mutate(undefined, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        Retire a storage only if it is lost, for example together with its disk.
      </p>
      {isPending ? <Waiting /> : data ? <PlanText plan={data} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}
