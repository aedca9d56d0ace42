import { useMutation } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import { engineBytes } from '~/shared/lib/bytes';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Sentence } from '~/shared/ui/Sentence';

/** The first step out of a full disk. */
export function ReleaseDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const release = useMutation({
    mutationFn: () =>
      readBody(api.DELETE('/api/v1/disks/reserve', { params: { query: { project } } })),
  });
  const freed = release.data?.bytes;
  const isDone = freed !== undefined;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Release reserved disk space"
      action={isDone ? 'Close' : 'Release reserve'}
      result={isDone}
      busy={release.isPending}
      error={release.error}
      onConfirm={isDone ? onClose : () => release.mutate()}
    >
      {isDone ? (
        <Sentence tone={freed > 0 ? 'good' : 'warn'}>
          {freed > 0 ? `Released ${engineBytes(freed)}.` : 'No reserved space was left.'} Now delete
          data or backups, or enlarge the disk.
        </Sentence>
      ) : (
        <p style={{ margin: 0 }}>
          Mainstay reserves some disk space so that databases can start again on a full disk. No
          data is deleted. The space is reserved again once there is enough room.
        </p>
      )}
    </ConfirmDialog>
  );
}
