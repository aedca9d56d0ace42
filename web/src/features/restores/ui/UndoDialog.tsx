import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Restore } from '~/api/schema';
import { serverNow } from '~/shared/lib/now';
import { duration, parse } from '~/shared/lib/time';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { undoPlanQuery, useUndo } from '../queries';

/** Undoes a restore by returning to the data that it replaced. For a restore that was undone, it redoes the restore. */
export function UndoDialog({
  project,
  restore,
  onClose,
}: {
  project: string;
  restore: Restore;
  onClose: () => void;
}) {
  const { data, error, isPending, refetch } = useQuery(undoPlanQuery(project, restore.id));
  const act = useUndo(project, restore);
  const [key] = useState(newIdempotencyKey);
  const redo = restore.status === 'undone';
  const since = parse(restore.finished_at) ?? serverNow();
  const written = duration(Math.max(60, Math.floor((serverNow() - since) / 60_000) * 60));
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${redo ? 'Redo' : 'Undo'} the restore of ${restore.target_cluster}`}
      action={redo ? 'Redo restore' : 'Undo restore'}
      typed={restore.target_cluster}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        // `tag` is the restore's ETag. The server answers 412 if the restore has changed since the plan was loaded.
        act.mutate(
          { key, tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      <p style={{ margin: 0 }}>
        {redo ? (
          <>
            Returns {restore.target_cluster} to the data it had when the restore was undone. Data
            written since then is kept separately for a few days.
          </>
        ) : (
          <>
            Returns to the data from before <Time at={restore.started_at} />. Data written to{' '}
            {restore.target_cluster} since then ({written}) is kept separately for a few days.
          </>
        )}
      </p>
      {isPending ? (
        <Waiting />
      ) : data ? (
        <PlanText plan={data.plan} summary={false} />
      ) : (
        <ActError error={error} />
      )}
    </ConfirmDialog>
  );
}
