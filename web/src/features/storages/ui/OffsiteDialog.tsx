import { Text } from '@mantine/core';
import type { Storage } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { useSetStorage } from '../queries';

/** Changes whether a storage counts as off-site. */
export function OffsiteDialog({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: Storage;
  onClose: () => void;
}) {
  const act = useSetStorage(project, storage.name);
  const offsite = !storage.offsite;
  const status = offsite ? 'off-site' : 'not off-site';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Mark ${storage.name} as ${status}`}
      action={`Mark as ${status}`}
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate({ offsite }, { onSuccess: onClose })}
    >
      <Text size="sm">
        {offsite
          ? 'Backups in this storage will count as surviving the loss of the machine that runs Mainstay. Do this only if its data is on another machine.'
          : 'Backups in this storage will no longer count as surviving the loss of the machine that runs Mainstay. No backup is deleted.'}
      </Text>
    </ConfirmDialog>
  );
}
