import type { Operation } from '~/api/schema';
import { kindTitle } from '~/shared/lib/kinds';

/** What was done to a cluster, once it is. */
const done: Record<string, (cluster: string) => string> = {
  add_node: (c) => `Added a node to ${c}`,
  attach_cluster: (c) => `Attached ${c}`,
  back_up: (c) => `Backed up ${c}`,
  configure: (c) => `Applied the settings of ${c}`,
  copy_backup: (c) => `Copied a backup of ${c}`,
  create_cluster: (c) => `Created ${c}`,
  delete_backup: (c) => `Deleted a backup of ${c}`,
  delete_cluster: (c) => `Deleted ${c}`,
  drill: (c) => `Tested a restore of ${c}`,
  extract: (c) => `Restored a table to ${c}`,
  migrate: (c) => `Migrated a database into ${c}`,
  move_endpoint: (c) => `Moved the endpoint of ${c}`,
  move_node: (c) => `Moved a node of ${c}`,
  open_backup: (c) => `Closed a backup of ${c}`,
  promote: (c) => `Promoted a replica of ${c}`,
  recover_cluster: (c) => `Recovered ${c}`,
  rehearse_upgrade: (c) => `Rehearsed the upgrade of ${c}`,
  remove_node: (c) => `Removed a node from ${c}`,
  restart_cluster: (c) => `Restarted ${c}`,
  restart_node: (c) => `Restarted a node of ${c}`,
  restore_in_place: (c) => `Restored ${c}`,
  restore_new: (c) => `Restored to the new cluster ${c}`,
  resync: (c) => `Resynced ${c}`,
  resync_node: (c) => `Resynced a node of ${c}`,
  rotate_credentials: (c) => `Rotated the credentials of ${c}`,
  set_allow_list: (c) => `Applied the allow-list of ${c}`,
  set_log: (c) => `Changed PITR of ${c}`,
  reindex: (c) => `Rebuilt the indexes of ${c}`,
  set_pooling: (c) => `Changed the connection pooling of ${c}`,
  start_cluster: (c) => `Started ${c}`,
  stop_cluster: (c) => `Stopped ${c}`,
  undelete_cluster: (c) => `Restored ${c}`,
  undo_restore: (c) => `Undid the restore of ${c}`,
  undo_upgrade: (c) => `Undid the upgrade of ${c}`,
  update_cluster: (c) => `Updated ${c}`,
  upgrade_cluster: (c) => `Upgraded ${c}`,
  verify: (c) => `Verified a backup of ${c}`,
};

/** "Backed up orders-db.": the result of an operation that succeeded. */
export function doneText({ kind, cluster }: Operation): string {
  const say = Object.hasOwn(done, kind) ? done[kind] : undefined;
  return cluster && say ? `${say(cluster)}.` : `${kindTitle(kind)}${cluster ? `, ${cluster}` : ''}: succeeded.`;
}
