// A message of the server can advise actions, each with a kind and a CLI command. This module maps an action to the control of the
// dashboard that does the same, so that the message can link to it.

import { entryOf, type EnumTable } from '~/api/enums';
import type { Action, ActionKind, Role } from '~/api/schema';
import type { LinkedDialog } from '~/search';

export interface Link {
  to: string;
  search?: Record<string, string | true>;
  /** The role for the dialog that `search` opens. Other readers get only the page. */
  needs?: Role;
  /** Only administrators of the installation can use the control. Other readers may have no access to its project. */
  isForAdministrators?: true;
}

/** An action with the URL paths of its project and, if that is known, of its cluster. */
interface Context {
  action: Action;
  project: string;
  cluster?: string;
}

/** Builds the link for an action. Returns `undefined` if the link needs a cluster and none is known. */
type Place = (context: Context) => Link | undefined;

interface Control {
  /** The name of the button, page or field. `{target}` is left out, with a "for" or "to" before it, if the action has no target. */
  label: string;
  /** Absent for a field of the dialog that shows the message. */
  place?: Place;
  /** What to choose in the dialog. */
  option?: string;
}

/** Drops the query parameters that have no value. */
const given = (search: Record<string, string | null | undefined>) =>
  Object.fromEntries(
    Object.entries(search).filter((entry): entry is [string, string] => Boolean(entry[1])),
  );

/** A page of the cluster. `parameter` selects the target there. */
function tab(path: string, parameter?: string): Place {
  return ({ action, cluster }) =>
    cluster
      ? {
          to: `${cluster}${path}`,
          search: parameter ? given({ [parameter]: action.target }) : undefined,
        }
      : undefined;
}

function page(path: string): Place {
  return ({ project }) => ({ to: `${project}${path}` });
}

/** A page of the project, with its one dialog open. */
function opened(path: string, needs: Role): Place {
  return ({ project }) => ({ to: `${project}${path}`, search: { open: true }, needs });
}

/** A dialog of the cluster, over one of its pages. */
function dialog(name: LinkedDialog, needs: Role, path = ''): Place {
  return ({ action, cluster }) =>
    cluster
      ? { to: `${cluster}${path}`, search: given({ dialog: name, subject: action.target }), needs }
      : undefined;
}

/** The restore dialog, with the target `to` preselected. Without a cluster, the link leads to the project's backups. */
function restore(to?: 'this' | 'tables'): Place {
  return (context) => {
    const { action, cluster } = context;
    if (!cluster) return backup(context);
    // Only an action that names the cluster and the backup preselects the overwriting of data.
    const where = to === 'this' && !(action.cluster && action.target) ? undefined : to;
    return {
      to: `${cluster}/backups`,
      search: given({ restore: action.target ?? 'newest', at: action.until, to: where }),
      needs: 'operator',
    };
  };
}

/** The restore dialog for the moment before the change that the action names. */
function restoreBefore(to?: 'tables'): Place {
  return ({ action, cluster }) =>
    cluster
      ? {
          to: `${cluster}/changes`,
          search: action.target
            ? given({ restore: 'newest', before: action.target, to })
            : undefined,
          needs: 'operator',
        }
      : undefined;
}

const backup: Place = ({ action, project, cluster }) => ({
  to: `${cluster ?? project}/backups`,
  search: given({ backup: action.target }),
});
const operation: Place = ({ action, project }) => ({
  to: `${project}/operations`,
  search: given({ show: 'all', op: action.target }),
});
/** The backups of Mainstay itself are in the default project. */
const controlPlane: Place = () => ({ to: '/p/default/recovery', isForAdministrators: true });
/** A cluster's dialog for upgrades has the button, and so has the engine's card for a new cluster. */
const engineUpdates: Place = ({ action, project, cluster }) =>
  cluster
    ? { to: cluster, search: { dialog: 'upgrade' }, needs: 'admin' }
    : { to: `${project}/clusters/new`, search: given({ engine: action.target }) };
const hosts = page('/hosts');
const storages = page('/storages');
const recovery = page('/recovery');
const overview = tab('');
const nodes = tab('/nodes');
const backups = tab('/backups');
const users = tab('/users');
const settings = tab('/settings');
const activity = tab('/activity');

export const ALLOW_DATA_LOSS = 'Allow the loss of this data';
export const PROMOTE_ANYWAY = 'Promote even if data may be lost';
export const REMOVE_ANYWAY = 'Remove even if data may be lost';
const STOP_NODES = 'Stop all nodes to back up messages';
const HOST_GONE = 'The machine is gone for good';
const DELTA = 'Delta restore';

/** The control for each kind of action. `null` if the dashboard has none, so that the command is shown. */
export const CONTROLS: EnumTable<ActionKind, Control | null> = {
  abandon_operation: { label: 'Abandon', place: operation },
  add_extension: { label: 'Add extension {target}', place: settings },
  add_host: { label: 'Add host', place: hosts },
  add_node: { label: 'Add node', place: dialog('add', 'admin', '/nodes') },
  add_provider: { label: 'Add provider', place: hosts },
  add_storage: { label: 'Add storage', place: opened('/storages', 'owner') },
  attach_cluster: { label: 'Attach cluster', place: page('/clusters/new') },
  back_up: { label: 'Back up now', place: dialog('backup', 'operator', '/backups') },
  back_up_control_plane: { label: 'Back up now', place: controlPlane },
  back_up_group: { label: 'Back up group now for {target}', place: page('/groups') },
  back_up_with_stop: {
    label: 'Back up now',
    place: dialog('backup', 'operator', '/backups'),
    option: STOP_NODES,
  },
  cancel_operation: { label: 'Cancel and undo', place: operation },
  cancel_resize: { label: 'Cancel resize', place: nodes },
  cancel_restart: { label: 'Cancel restart', place: nodes },
  cancel_upgrade: null,
  change_allow_list: { label: 'Network access', place: tab('/access') },
  change_db_user: { label: 'Change access and limits for {target}', place: users },
  change_host_login: { label: 'SSH login for {target}', place: hosts },
  change_member_role: { label: 'Members', place: page('/members') },
  change_pitr: { label: 'Change PITR', place: backups },
  change_pooling: { label: 'Connection pooling', place: settings },
  change_provider: { label: 'Edit provider {target}', place: hosts },
  change_settings: { label: 'Settings', place: settings },
  change_shards: { label: 'Change shards', place: dialog('shards', 'admin') },
  change_storage: { label: 'Change credentials for {target}', place: storages },
  check_storage: { label: 'Check now for {target}', place: storages },
  copy_backup: { label: 'Copy to storage', place: backup },
  create_cluster: { label: 'Create cluster', place: page('/clusters/new') },
  create_copy: { label: 'Create staging copy', place: dialog('copy', 'admin') },
  create_db_user: { label: 'Create user', place: users },
  create_host_token: { label: 'Add host', place: hosts, option: 'With a command' },
  cut_over: { label: 'Cut over', place: dialog('migrate', 'owner') },
  delete_backup: { label: 'Delete backup', place: backup },
  delete_cluster: { label: 'Delete cluster', place: dialog('delete', 'owner') },
  delete_cluster_permanently: { label: 'Delete permanently', place: page('/bin') },
  delete_earlier_control_plane_backups: null,
  delete_slot: { label: 'Delete slot {target}', place: tab('/databases') },
  destroy_machine: { label: 'Destroy machine {target}', place: hosts },
  disable_expiry: { label: 'Change expiry or refresh', place: overview, option: 'Never' },
  disable_pooling: { label: 'Connection pooling', place: settings, option: 'Off' },
  disable_protection: { label: 'Termination protection', place: overview },
  drain_host: { label: 'Drain {target}', place: hosts },
  enable_db_user: { label: 'Enable {target}', place: users },
  enable_pitr: { label: 'Enable PITR', place: backups },
  end_old_password: { label: 'End old password for {target}', place: users },
  extract_before_change: { label: 'Restore single tables', place: restoreBefore('tables') },
  finalize_upgrade: { label: 'Finalize upgrade', place: dialog('finalize-upgrade', 'admin') },
  interrupt_operation: { label: 'Interrupt', place: operation },
  list_changes: { label: 'Changes', place: tab('/changes') },
  map_sso_group: { label: 'Map group', place: () => ({ to: '/sso' }) },
  move_node: { label: 'Move {target}', place: dialog('move', 'admin', '/nodes') },
  promote_node: { label: 'Promote {target}', place: dialog('promote', 'admin', '/nodes') },
  promote_node_with_data_loss: {
    label: 'Promote {target}',
    place: dialog('promote', 'admin', '/nodes'),
    option: PROMOTE_ANYWAY,
  },
  rebuild_etcd: { label: 'Rebuild etcd', place: hosts },
  rebuild_indexes: { label: 'Rebuild indexes', place: dialog('reindex', 'admin') },
  refresh_copy: { label: 'Refresh copy', place: dialog('refresh', 'admin') },
  rekey_storage: { label: 'Change encryption key for {target}', place: storages },
  release_disk_reserve: { label: 'Release reserve', place: dialog('release', 'operator') },
  remove_gone_host: { label: 'Remove host {target}', place: hosts, option: HOST_GONE },
  remove_host: { label: 'Remove host {target}', place: hosts },
  remove_host_and_machine: {
    label: 'Remove host {target}',
    place: hosts,
    option: 'Destroy the machine',
  },
  remove_node: { label: 'Remove {target}', place: dialog('remove', 'admin', '/nodes') },
  remove_node_with_data_loss: {
    label: 'Remove {target}',
    place: dialog('remove', 'admin', '/nodes'),
    option: REMOVE_ANYWAY,
  },
  repair_cluster: { label: 'Next steps', place: overview },
  repair_storage: { label: 'Repair {target}', place: storages },
  replace_gateway: { label: 'Replace gateway for {target}', place: hosts },
  require_tls: { label: 'Require TLS', place: tab('/access') },
  resize_cluster: { label: 'Resize', place: dialog('resize', 'admin') },
  restart_cluster: { label: 'Restart', place: dialog('restart', 'operator') },
  restart_node: { label: 'Restart {target}', place: dialog('reboot', 'operator', '/nodes') },
  restore: { label: 'Restore', place: restore('this') },
  restore_before_change: { label: 'Restore to before this change', place: restoreBefore() },
  restore_delta: { label: 'Restore', place: restore('this'), option: DELTA },
  restore_newer_backup: { label: 'Choose the newer backup', place: restore() },
  restore_part: {
    label: 'Restore',
    place: restore('tables'),
    option: 'Single tables, deleted rows or keys',
  },
  resume_schedule: { label: 'Resume', place: backups },
  resync: { label: 'Resync {target}', place: dialog('resync', 'admin', '/nodes') },
  retire_storage: { label: 'Retire {target}', place: storages },
  retry_operation: { label: 'Retry step', place: operation },
  rewind: { label: 'Resync {target} with a rewind', place: dialog('resync', 'admin', '/nodes') },
  rotate_credentials: { label: 'Rotate credentials', place: dialog('rotate', 'admin') },
  rotate_db_user_password: { label: 'Rotate password for {target}', place: users },
  rotate_recovery_key: { label: 'Rotate key', place: recovery },
  save_control_plane_kit: {
    label: 'Save recovery kit',
    place: () => ({ to: '/p/default/recovery', search: { kit: true }, isForAdministrators: true }),
  },
  save_recovery_kit: { label: 'Export project kit', place: opened('/recovery', 'owner') },
  show_activity: { label: 'Activity', place: activity },
  show_backups: { label: 'Backups', place: backup },
  show_cluster: { label: 'Overview', place: overview },
  show_coordination: { label: 'Hosts', place: hosts },
  show_credentials: { label: 'Connect', place: overview },
  show_db_users: { label: 'Users', place: users },
  show_extensions: { label: 'Extensions', place: settings },
  show_findings: { label: 'Production readiness', place: page('/clusters') },
  show_high_availability: { label: 'Hosts', place: hosts },
  show_host: { label: 'Hosts', place: hosts },
  show_logs: { label: 'Logs for {target}', place: tab('/logs', 'node') },
  show_machines: { label: 'Machines', place: hosts },
  show_metrics: { label: 'Metrics', place: tab('/metrics') },
  show_nodes: { label: 'Nodes', place: nodes },
  show_operation: { label: 'Operation details', place: operation },
  show_operations: { label: 'Operations', place: operation },
  show_pitr: { label: 'Point-in-time recovery', place: backups },
  show_recycle_bin: { label: 'Recycle bin', place: page('/bin') },
  show_rehearsal: { label: 'Recovery rehearsals', place: recovery },
  show_rehearsals: { label: 'Recovery rehearsals', place: recovery },
  show_restore_steps: { label: 'Restore', place: restore() },
  show_slots: { label: 'Replication slots', place: tab('/databases') },
  show_tls: { label: 'Network access', place: tab('/access') },
  show_tokens: { label: 'Tokens', place: page('/tokens') },
  skip_step: { label: 'Skip step', place: operation },
  start_cluster: { label: 'Start', place: dialog('start', 'operator') },
  start_cluster_empty: { label: 'Start empty', place: dialog('start-empty', 'admin') },
  stop_cluster: { label: 'Stop', place: dialog('stop', 'admin') },
  terminate_session: { label: 'Terminate session {target}', place: activity },
  test_notifier: { label: 'Send a test to {target}', place: page('/alerts') },
  test_restore: { label: 'Test restore', place: backup },
  turn_high_availability_off: { label: 'Turn off', place: hosts },
  turn_high_availability_on: { label: 'Turn on', place: hosts },
  undelete_backup: { label: 'Keep backup', place: backup },
  undelete_cluster: { label: 'Restore cluster', place: page('/bin') },
  undo_restore: { label: 'Undo restore', place: tab('/restores') },
  undo_upgrade: { label: 'Undo upgrade', place: dialog('undo-upgrade', 'admin') },
  update_engines: { label: 'Check for updates', place: engineUpdates },
  upgrade_cluster: { label: 'Upgrade to {target}', place: dialog('upgrade', 'admin') },
  upgrade_hosts: { label: 'Upgrade hosts', place: hosts },
  use_storage: { label: 'Use storage {target}', place: dialog('use-storage', 'admin', '/backups') },
  use_sync_replication: { label: 'Replication', place: settings, option: 'Sync' },
  verify_backup: { label: 'Verify again', place: backup },
  watch_operation: { label: 'Operation details', place: operation },
  option_allow_data_loss: { label: ALLOW_DATA_LOSS },
  option_copy_latest: { label: 'The present data' },
  option_delta: { label: DELTA },
  option_host_gone: { label: HOST_GONE },
  option_keep_database: { label: 'Other databases to keep' },
  option_newer_time: { label: 'Point in time', place: restore() },
  option_no_etcd: { label: 'Do not install etcd' },
  option_promote_with_data_loss: { label: PROMOTE_ANYWAY },
  option_read_from_storage: { label: 'Read from' },
  option_remove_with_data_loss: { label: REMOVE_ANYWAY },
  option_skip_final_backup: { label: 'Skip the final backup' },
  option_skip_safety_backup: { label: 'Skip the safety backup' },
  option_stop_nodes: { label: STOP_NODES },
  option_terminate: { label: 'Terminate session', place: activity },
};

/** The control with the action's target in its label. Absent for a kind that is unknown or has no control. */
export function controlOf(action: Action): Control | undefined {
  const control = entryOf(CONTROLS, action.kind);
  if (!control) return undefined;
  const label = control.label.replace(/( for| to)? \{target\}/, (_, before = '') =>
    action.target ? `${before} ${action.target}` : '',
  );
  return { ...control, label };
}

/** Returns the link to the control of an action. `cluster` is used if the action names no cluster itself. */
export function linkOf(action: Action, project: string, cluster?: string | null): Link | undefined {
  const base = `/p/${encodeURIComponent(project)}`;
  const name = action.cluster ?? cluster;
  return controlOf(action)?.place?.({
    action,
    project: base,
    cluster: name ? `${base}/clusters/${encodeURIComponent(name)}` : undefined,
  });
}

/** Whether the link leads to this page, and opens or selects nothing new there. */
export const leadsTo = (link: Link | undefined, location: { pathname: string; search: object }) =>
  link?.to === location.pathname &&
  Object.entries(link.search ?? {}).every(
    ([name, value]) => Reflect.get(location.search, name) === value,
  );

/** Returns the text after the label that names the option to choose, or an empty string. */
export const optionText = ({ option }: Control): string => (option ? ` with “${option}”` : '');

/** Names an action in plain text, for places that cannot show a link. */
export function actionText(action: Action): string {
  const control = controlOf(action);
  return control ? `“${control.label}”${optionText(control)}` : `“${action.command}”`;
}
