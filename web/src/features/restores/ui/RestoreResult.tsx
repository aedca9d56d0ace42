import { useState } from 'react';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { asOf, backupsOfQuery } from '~/features/backups';
import { useClock } from '~/shared/lib/clock';
import { serverNow } from '~/shared/lib/now';
import { inWords, parse } from '~/shared/lib/time';
import { ActButton } from '~/shared/ui/RoleGate';
import { undoable } from '../model';
import { restoreQuery } from '../queries';
import { UndoDialog } from './UndoDialog';

/** Shows the result of a restore, such as "Restored orders-db to 16:39:30 today.", with a button to undo it while that is possible. */
export function RestoreResult({
  project,
  cluster,
  id,
}: {
  project: string;
  cluster: string;
  id: string;
}) {
  const clock = useClock();
  const { data: restore } = useQuery(restoreQuery(project, id));
  const { data: backups } = useInfiniteQuery(backupsOfQuery(project, cluster));
  const [undoing, setUndoing] = useState(false);
  const backup = backups?.pages.flatMap((p) => p.items).find((b) => b.id === restore?.backup);
  const at = parse(restore?.until ?? (backup && asOf(backup)));
  return (
    <>
      Restored {cluster}
      {at === undefined ? '' : ` to ${inWords(at, serverNow(), clock)}`}.{' '}
      {restore && undoable(restore) ? (
        <ActButton
          needs="admin"
          variant="default"
          size="compact-sm"
          onClick={() => setUndoing(true)}
        >
          {restore.status === 'undone' ? 'Redo restore…' : 'Undo restore…'}
        </ActButton>
      ) : null}
      {undoing && restore ? (
        <UndoDialog project={project} restore={restore} onClose={() => setUndoing(false)} />
      ) : null}
    </>
  );
}
