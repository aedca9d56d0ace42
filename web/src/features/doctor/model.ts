import { entryOf, valueName } from '~/api/enums';
import type { Finding, FindingObject } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { plainText } from '~/shared/lib/messages';
import type { Tone } from '~/shared/lib/statuses';

/** Returns the line that names a finding. A title states a defect, so a check that could not be made shows the reason in its place. */
export function headline(finding: Finding): string {
  if (finding.state === 'open') return finding.title;
  if (finding.state === 'accepted') return `Accepted: ${finding.title}`;
  const [first] = finding.objects;
  if (finding.state !== 'unknown' || !first) return `${valueName(finding.state)}: ${finding.title}`;
  const more = finding.count > 1 ? ` (and ${finding.count - 1} more)` : '';
  return `Could not check: ${plainText(first.detail, first.actions)}${more}`;
}

/**
 * The link to the page where a finding is fixed. `{cluster}` and `{project}` in `to` stand for their URL paths. `opens` is the query
 * parameter that opens the page's dialog.
 */
export interface Place {
  label: string;
  to: string;
  opens?: 'open' | 'heartbeat';
}

const BACKUPS: Place = { label: 'View backups', to: '{cluster}/backups' };
const ACCESS: Place = { label: 'View access', to: '{cluster}/access' };
const NODES: Place = { label: 'View nodes', to: '{cluster}/nodes' };
const MAINTENANCE: Place = { label: 'View maintenance', to: '{cluster}/settings' };
const HOSTS: Place = { label: 'View hosts', to: '{project}/hosts' };

/** By the code of the finding. One without a place shows its actions, or else its command. */
const PLACES: Partial<Record<string, Place>> = {
  endpoint_address_lost: { label: 'View cluster', to: '{cluster}' },
  task_stalled: { label: 'View alerts', to: '/p/default/alerts' },
  no_offsite_storage: { label: 'Add storage', to: '{project}/storages', opens: 'open' },
  backups_only_local: { label: 'View recovery status', to: '{cluster}' },
  no_schedule: BACKUPS,
  no_pitr: BACKUPS,
  restore_not_tested: BACKUPS,
  recovery_kit_not_saved: { label: 'Export project kit', to: '{project}/recovery', opens: 'open' },
  control_plane_kit_not_saved: { label: 'View recovery kit', to: '/p/default/recovery' },
  no_notification_channel: { label: 'Add channel', to: '{project}/alerts', opens: 'open' },
  no_heartbeat: { label: 'Add heartbeat', to: '{project}/alerts', opens: 'heartbeat' },
  no_rehearsal: { label: 'Go to rehearsals', to: '/p/default/recovery' },
  tls_not_required: ACCESS,
  no_allow_list: ACCESS,
  no_second_factor: { label: 'View users', to: '/users' },
  identity_provider_unreachable: { label: 'View single sign-on', to: '/sso' },
  old_password_overdue: { label: 'View database users', to: '{cluster}/users' },
  node_certificate_not_renewed: NODES,
  public_url_not_https: { label: 'View settings', to: '{cluster}/settings' },
  end_of_life: MAINTENANCE,
  updates_pending: MAINTENANCE,
  known_vulnerability: { label: 'View cluster', to: '{cluster}' },
  build_not_stored: { label: 'View storages', to: '/p/default/storages' },
  no_maintenance_window: MAINTENANCE,
  no_host_failover: NODES,
  no_high_availability: HOSTS,
  control_plane_end_of_life: HOSTS,
  replication_not_synchronous: NODES,
  limits_not_enforced: HOSTS,
  gateway_outdated: HOSTS,
  host_outdated: HOSTS,
  restart_after_upgrade: { label: 'View cluster', to: '{cluster}' },
  masked_copy_outdated: { label: 'View copy', to: '{cluster}' },
  settings_outdated: { label: 'View settings', to: '{cluster}/settings' },
  pooled_port_shared: { label: 'View settings', to: '{cluster}/settings' },
  notification_channel_invalid: { label: 'View channels', to: '{project}/alerts' },
  earlier_control_plane_backups: { label: 'View recovery kit', to: '/p/default/recovery' },
  manual_steps_after_upgrade: HOSTS,
};

/** Returns the link for a finding about the object `name`, or `undefined` if no page is known to fix it. */
export function placeOf(code: string, project: string, name: string): Place | undefined {
  const place = entryOf(PLACES, code);
  if (!place) return undefined;
  const cluster = `/p/${project}/clusters/${encodeURIComponent(name)}`;
  return {
    ...place,
    to: place.to.replace('{cluster}', cluster).replace('{project}', `/p/${project}`),
  };
}

/** Returns the `name` for a request that accepts or reopens a finding. A project and the installation have none. */
export const nameOf = (f: Finding, o: FindingObject): string | undefined =>
  f.object_kind === 'cluster' || f.object_kind === 'host' ? o.name : undefined;

export function labelOf(f: Finding, o: FindingObject): string {
  if (f.object_kind === 'installation') return 'Installation';
  if (f.object_kind === 'cluster') return o.name;
  return `${valueName(f.object_kind)} ${o.name}`;
}

/** Counts the findings in one text. Open findings give a warning; a check that could not be made keeps the tone from being good. */
export function summaryOf(findings: readonly Pick<Finding, 'state'>[]): {
  tone: Tone;
  text: string;
} {
  const inState = (state: Finding['state']) => findings.filter((f) => f.state === state).length;
  const open = inState('open');
  const accepted = inState('accepted');
  const unknown = findings.length - open - accepted;
  const parts = [open > 0 ? `${count(open, 'open finding')}.` : 'No open findings.'];
  if (unknown > 0) parts.push(`${count(unknown, 'check')} could not be made.`);
  if (accepted > 0) parts.push(`${count(accepted, 'finding')} accepted.`);
  const toneWithoutOpen = unknown > 0 ? 'unknown' : 'good';
  return { tone: open > 0 ? 'warn' : toneWithoutOpen, text: parts.join(' ') };
}
