/** What operations are called. The server's own sentence counts where it has one. */
const kinds: Record<string, string> = {
  add_node: 'Add node',
  back_up: 'Back up',
  back_up_group: 'Back up group',
  configure: 'Apply settings',
  copy_backup: 'Copy backup',
  create_cluster: 'Create cluster',
  delete_backup: 'Delete backup',
  delete_cluster: 'Delete cluster',
  drill: 'Restore test',
  expire_backups: 'Remove expired backups',
  extract: 'Restore one table',
  migrate: 'Migrate database',
  move_node: 'Move node',
  open_backup: 'Browse backup',
  promote: 'Promote',
  purge_cluster: 'Delete permanently',
  recover_cluster: 'Recover cluster',
  rehearse_upgrade: 'Rehearse upgrade',
  rekey_storage: 'Change encryption key',
  remove_node: 'Remove node',
  restart_cluster: 'Restart',
  restart_node: 'Restart node',
  restore_group: 'Restore group',
  restore_in_place: 'Restore in place',
  restore_new: 'Restore to new cluster',
  resync: 'Resync',
  resync_node: 'Resync node',
  rotate_credentials: 'Rotate credentials',
  set_allow_list: 'Apply allow-list',
  move_endpoint: 'Move endpoint',
  set_log: 'Change PITR',
  set_recovery_keys: 'Change recovery keys',
  start_cluster: 'Start',
  stop_cluster: 'Stop',
  undelete_cluster: 'Restore cluster',
  undo_restore: 'Undo restore',
  undo_upgrade: 'Undo upgrade',
  update_cluster: 'Update',
  upgrade_cluster: 'Upgrade',
  verify: 'Verify backup',
};

export function kindTitle(kind: string): string {
  if (Object.hasOwn(kinds, kind)) return kinds[kind] ?? kind;
  const text = kind.replaceAll('_', ' ');
  return text.charAt(0).toUpperCase() + text.slice(1);
}
