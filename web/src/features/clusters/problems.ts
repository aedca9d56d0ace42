import { entryOf } from '~/api/enums';
import type { Alert, Cluster, Remedy, Role } from '~/api/schema';
import { alertKind } from '~/shared/lib/alertKind';
import type { ServerText } from '~/shared/lib/messages';
import { OUTAGES, REPAIRABLE } from '~/shared/lib/outages';
import { lookOf, type Tone } from '~/shared/lib/statuses';
import type { Dialog } from './ui/dialogContext';

/** A button of a banner. `page` is below the cluster's address, or below the project's if it starts with a slash. */
export type ProblemButton =
  | { label: string; dialog: Dialog; needs: Role }
  | { label: string; page: string; search?: Record<string, string> };

/** A banner on a cluster's page, for an alert or for the reason of the cluster's status. */
export interface Problem extends ServerText {
  key: string;
  /** Only an alert has one. */
  title?: string;
  tone: Tone;
  buttons: ProblemButton[];
  manualPath?: string | null;
}

const dialogButton = (label: string, dialog: Dialog, needs: Role = 'admin'): ProblemButton => ({
  label,
  dialog,
  needs,
});

const BACK_UP = dialogButton('Back up now', { what: 'backup' }, 'operator');
const RELEASE = dialogButton('Release reserve…', { what: 'release' }, 'operator');
const BACKUPS = { label: 'View backups', page: 'backups' };
const TEST = { label: 'Choose a backup to test', page: 'backups' };
const NODES = { label: 'View nodes', page: 'nodes' };
const ACTIVITY = { label: 'View activity', page: 'activity' };
const METRICS = { label: 'View metrics', page: 'metrics' };
const SETTINGS = { label: 'View settings', page: 'settings' };
const HOSTS = { label: 'View hosts', page: '/hosts' };
const STORAGES = { label: 'View storage', page: '/storages' };
const STUCK = { label: 'View operation', page: '/operations', search: { show: 'decision' } };

/** The buttons for each kind of alert. `buttonsOf` adds those that depend on the alert's node. */
const BY_KIND: Partial<Record<string, ProblemButton[]>> = {
  backup_overdue: [BACK_UP, BACKUPS],
  backup_failed: [BACK_UP, BACKUPS],
  run_missed: [BACK_UP],
  backup_partial: [BACKUPS],
  copy_unreadable: [BACKUPS],
  clock_behind: [BACKUPS],
  log_behind: [BACKUPS],
  replay_failed: [BACKUPS],
  drill_failed: [TEST],
  drill_overdue: [TEST],
  storage_unwell: [STORAGES],
  offsite_behind: [STORAGES, BACKUPS],
  backups_on_first_host: [STORAGES],
  data_damaged: [
    dialogButton('Restore…', { what: 'restore', backup: 'newest' }, 'operator'),
    NODES,
  ],
  settings_refused: [SETTINGS],
  slot_behind: [{ label: 'View replication slots', page: 'databases' }],
  slot_lost: [{ label: 'View replication slots', page: 'databases' }],
  maintenance_refused: [NODES],
  maintenance_skipped: [SETTINGS],
  maintenance_failed: [NODES, SETTINGS],
  primaries_on_one_host: [NODES, HOSTS],
  operation_stuck: [STUCK],
  disk_filling: [METRICS, BACKUPS],
  disk_critical: [RELEASE, BACKUPS],
  disk_full: [RELEASE, BACKUPS],
  space_reclaimed: [NODES, BACKUPS],
  cpu_high: [METRICS],
  memory_high: [METRICS],
  primary_lost: [NODES],
  replication_lag: [NODES],
  host_unreachable: [HOSTS],
  control_plane_at_risk: [HOSTS],
  etcd_unwell: [HOSTS],
  writes_blocked: [NODES, SETTINGS],
  limit_near: [ACTIVITY, SETTINGS],
  limit_reached: [ACTIVITY, SETTINGS],
  prepared_transaction: [ACTIVITY],
  long_transaction: [ACTIVITY],
  long_lock_wait: [ACTIVITY],
  single_copy: [dialogButton('Add replica…', { what: 'add' }), NODES],
  collation_changed: [dialogButton('Rebuild indexes…', { what: 'reindex' }), NODES],
  known_password: [{ label: 'View network access', page: 'access' }],
};

/** The only buttons that an attached cluster gets, since Mainstay only backs it up. They are compared by identity. */
const ATTACHED_BUTTONS = new Set<ProblemButton>([BACK_UP, BACKUPS, STORAGES, STUCK]);

function buttonsOf(a: Alert, c: Cluster): ProblemButton[] {
  const node = c.nodes.find((n) => n.id === a.object);
  const logs = node ? [{ label: 'View logs', page: 'nodes', search: { node: node.name } }] : [];
  if (a.kind === 'node_slow') return [METRICS, ...logs];
  return a.kind === 'node_down' ? logs : (entryOf(BY_KIND, a.kind) ?? []);
}

/** Whether raised alerts already explain the cluster's status. The status changes first; once the alerts follow, their banners replace its banner. */
function isStatusInAlerts(
  { status_alert_kinds: kinds = [] }: Cluster,
  alerts: readonly Alert[],
): boolean {
  return kinds.length > 0 && kinds.every((kind) => alerts.some((a) => a.kind === kind));
}

/** Returns the cluster's banners: outages, then the status, then other alerts. While `isWorkedOn`, an operation explains a busy status. */
export function problemsOf(c: Cluster, isWorkedOn: boolean): Problem[] {
  const { tone } = lookOf('cluster', c.status);
  const problem = (
    key: string,
    shade: Tone,
    message: ServerText,
    all: ProblemButton[],
  ): Problem => {
    const buttons =
      c.status === 'deleted' ? [] : all.filter((r) => !c.attached || ATTACHED_BUTTONS.has(r));
    return { key, tone: shade, ...message, buttons };
  };
  const ofAlert = (a: Alert, shade: Tone): Problem => ({
    ...problem(a.id, shade, { text: a.sentence, actions: a.actions }, buttonsOf(a, c)),
    title: alertKind(a.kind),
    manualPath: a.manual_path,
  });
  const alerts = (c.alerts ?? []).filter((a) => a.state !== 'cleared');
  const outages = OUTAGES.flatMap((kind) => alerts.filter((a) => a.kind === kind));
  const needsNoReason =
    ['deleted', 'stopped'].includes(c.status) || (tone === 'busy' && isWorkedOn);
  const why = needsNoReason ? undefined : c.status_reason;
  const reason =
    why && !isStatusInAlerts(c, alerts)
      ? { text: why, actions: c.status_reason_actions }
      : undefined;
  const reasonTone = c.status === 'running' ? 'warn' : tone;
  return [
    ...outages.map((a) => ofAlert(a, 'bad')),
    ...(reason
      ? [
          problem(
            'status',
            reasonTone,
            reason,
            tone === 'busy' || c.status === 'running' ? [] : [NODES],
          ),
        ]
      : []),
    ...alerts.filter((a) => !outages.includes(a)).map((a) => ofAlert(a, 'warn')),
  ];
}

/** Drops the reason of a manual remedy for the whole cluster. That reason is the cluster's status, which a banner already shows. */
export const withoutStatus = (r: Remedy): Remedy =>
  r.action === 'manual' && !r.target ? { ...r, reason: '' } : r;

/** Whether to ask the server for remedies. A busy cluster has some only if its operation is stuck, or if an alert says that a node is unhealthy. */
export function mayNeedRepair(c: Cluster, hasStuckOperation: boolean): boolean {
  if (c.status === 'deleted') return false;
  const hasAlert = (c.alerts ?? []).some(
    (a) => a.state !== 'cleared' && REPAIRABLE.includes(a.kind),
  );
  return hasStuckOperation || hasAlert || ['degraded', 'failed', 'unreachable'].includes(c.status);
}
