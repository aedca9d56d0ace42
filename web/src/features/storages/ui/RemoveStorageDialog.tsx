import { isProblem } from '~/api/problem';
import type { Storage } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { LinkButton } from '~/shared/ui/LinkButton';
import { useRemoveStorage } from '../queries';

/** Removes a storage. The server refuses with 409 while it has backups, and the dialog then links to them. */
export function RemoveStorageDialog({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: Storage;
  onClose: () => void;
}) {
  const remove = useRemoveStorage(project, storage.name);
  const held = isProblem(remove.error, 409);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${storage.name}`}
      action="Remove storage"
      typed={storage.name}
      danger
      busy={remove.isPending}
      error={remove.error}
      onConfirm={() => remove.mutate(undefined, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        Mainstay stops using {storage.location} and deletes the saved credentials. No files in the
        storage are deleted. A storage that still has backups cannot be removed: copy or delete them
        first. If the storage is lost, use “Retire”.
      </p>
      {held ? (
        <LinkButton to={`/p/${project}/backups?storage=${storage.name}`}>
          Backups in {storage.name}
        </LinkButton>
      ) : null}
    </ConfirmDialog>
  );
}
