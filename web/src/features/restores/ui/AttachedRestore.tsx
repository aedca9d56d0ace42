import { useState } from 'react';
import { useInfiniteQuery } from '@tanstack/react-query';
import type { Backup, Cluster } from '~/api/schema';
import {
  backupsOfQuery,
  lacksBackup,
  restorable,
  RestoreSteps,
  StepsDialog,
  useOlderBackups,
} from '~/features/backups';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { newestGood } from '../model';

interface Props {
  project: string;
  cluster: Cluster;
  /** An ID, or `newest`. */
  backup: string;
  onClose: () => void;
}

/** In place of the restore dialog, for a cluster that Mainstay does not run. */
export function AttachedRestore(props: Props) {
  const { project, cluster: c, onClose } = props;
  const query = useInfiniteQuery(backupsOfQuery(project, c.status === 'deleted' ? c.id : c.name));
  const backups = useOlderBackups(query, (loaded) => lacksBackup(loaded, props.backup));
  return (
    <StepsDialog cluster={c.name} onClose={onClose}>
      <Loaded query={query} things="the backups">
        {() => <Inside {...props} backups={backups} hasMore={query.hasNextPage} />}
      </Loaded>
    </StepsDialog>
  );
}

function Inside({
  project,
  cluster,
  backup,
  backups,
  hasMore,
  onClose,
}: Props & { backups: readonly Backup[]; hasMore: boolean }) {
  const found =
    backup === 'newest'
      ? newestGood(backups)
      : backups.find((b) => b.id === backup && restorable(b));
  // A backup that completes meanwhile must not change the commands of a restore that has begun.
  const [chosen, setChosen] = useState(found);
  if (!chosen && found) setChosen(found);
  if (!chosen && hasMore)
    return (
      <EmptyState>
        No backup to restore was found among the latest {backups.length}. Older backups are not
        loaded yet.
      </EmptyState>
    );
  return chosen ? (
    <RestoreSteps project={project} backup={chosen} onDone={onClose} />
  ) : (
    <EmptyState>Nothing to restore: no complete backup of {cluster.name} was found.</EmptyState>
  );
}
