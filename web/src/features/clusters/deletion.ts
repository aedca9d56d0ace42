import type { DeleteCluster } from '~/api/schema';

/** Two choices; neither brings the other with it. */
export interface Deletion {
  skipFinal: boolean;
  /** The backups there are by now. A final one stays. */
  deleteBackups: boolean;
}

/** Whether the server deletes earlier backups as a choice of its own. */
export const DELETES_BACKUPS = import.meta.env.TAKES_DELETE_BACKUPS;

/** What is sent: a choice that was not made is not in it. */
export function deletionOf(
  { skipFinal, deleteBackups }: Deletion,
  separate = DELETES_BACKUPS,
): DeleteCluster & { delete_backups?: boolean } {
  return {
    ...(skipFinal ? { skip_final_backup: true } : {}),
    // A server that knows one choice alone deletes the backups with it where nothing else is said.
    ...(skipFinal && !separate ? { keep_backups: true } : {}),
    ...(deleteBackups && separate ? { delete_backups: true } : {}),
  } as DeleteCluster;
}
