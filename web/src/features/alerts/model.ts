import {
  IconAlertTriangle,
  IconCircleCheck,
  IconEyeCheck,
  IconPlayerPause,
  IconSend2,
  IconCircleX,
} from '@tabler/icons-react';
import type { AddNotifier, Alert, Notifier } from '~/api/schema';
import { alertKind } from '~/shared/lib/alertKind';
import { nameWrong } from '~/shared/lib/name';
import { OUTAGES } from '~/shared/lib/outages';
import { unknownLook, type Look } from '~/shared/lib/statuses';

/** Returns the badge of an alert. An acknowledged alert stays a warning until it is resolved. */
export function alertLook(a: Pick<Alert, 'kind' | 'state' | 'acknowledged_at'>): Look {
  if (a.state === 'cleared') return { word: 'Resolved', tone: 'idle', icon: IconCircleCheck };
  if (a.state !== 'open') return unknownLook(a.state);
  if (a.acknowledged_at) return { word: 'Seen', tone: 'warn', icon: IconEyeCheck };
  return OUTAGES.includes(a.kind)
    ? { word: 'Critical', tone: 'bad', icon: IconCircleX }
    : { word: 'Warning', tone: 'warn', icon: IconAlertTriangle };
}

/** Outages first, the worst on top. The warnings keep their order. */
export function byUrgency<A extends Pick<Alert, 'kind'>>(alerts: readonly A[]): A[] {
  const rank = (a: A) => (OUTAGES.includes(a.kind) ? OUTAGES.indexOf(a.kind) : OUTAGES.length);
  return alerts.toSorted((a, b) => rank(a) - rank(b));
}

/** The events that a notification channel can send, in the order in which they are offered. */
export const events: readonly { value: string; label: string }[] = [
  { value: 'backup_failed', label: 'Backup failed' },
  { value: 'backup_partial', label: 'Backup partial' },
  { value: 'backup_overdue', label: 'Backup overdue' },
  { value: 'backup_succeeded', label: 'Backup succeeded' },
  { value: 'drill_failed', label: 'Restore test failed' },
  { value: 'restore_done', label: 'Restore done' },
  { value: 'promotion_done', label: 'Promotion done' },
  { value: 'resync_done', label: 'Resync done' },
  { value: 'upgrade_done', label: 'Upgrade done' },
  { value: 'migration_done', label: 'Migration done' },
  { value: 'failover', label: 'Failover' },
  { value: 'alert_raised', label: 'Alert raised' },
  { value: 'alert_cleared', label: 'Alert resolved' },
  { value: 'storage_unwell', label: 'Storage unhealthy' },
];

/** The three values below are presets. A channel that has one of them has no other event. */
export const PROBLEMS = 'problems';
export const ALL = 'all';
export const HEARTBEAT = 'heartbeat';

export function eventsText(chosen: readonly string[]): string {
  if (chosen.includes(HEARTBEAT)) return 'A heartbeat every minute';
  if (chosen.includes(PROBLEMS)) return 'Problems and restores';
  if (chosen.includes(ALL)) return 'All events, including future types';
  if (chosen.length === 0) return 'No events';
  return chosen
    .map((e) => events.find((known) => known.value === e)?.label ?? alertKind(e))
    .join(', ');
}

/** Returns the badge that shows whether a channel delivers its messages. */
export function notifierLook(
  n: Pick<Notifier, 'enabled' | 'failing_since' | 'last_delivered_at'>,
): Look {
  if (!n.enabled) return { word: 'Off', tone: 'idle', icon: IconPlayerPause };
  if (n.failing_since) return { word: 'Failing', tone: 'bad', icon: IconCircleX };
  if (!n.last_delivered_at) return { word: 'Not tested', tone: 'unknown', icon: IconSend2 };
  return { word: 'Working', tone: 'good', icon: IconCircleCheck };
}

/** The kinds of channels, with an example of the address and where to get it. */
export const channels = {
  webhook: {
    label: 'Webhook',
    example: 'https://hooks.example.org/mainstay',
    hint: 'Signed JSON messages are posted to this URL',
  },
  email: {
    label: 'E-mail',
    example: 'smtps://mail.example.org',
    hint: 'smtps:// for TLS, smtp:// for STARTTLS',
  },
  slack: {
    label: 'Slack',
    example: 'https://hooks.slack.com/services/…',
    hint: 'The URL of an incoming webhook of a Slack app',
  },
  discord: {
    label: 'Discord',
    example: 'https://discord.com/api/webhooks/…',
    hint: 'The URL of a webhook of the channel',
  },
  teams: {
    label: 'Microsoft Teams',
    example: 'https://…',
    hint: 'The URL of a workflow that posts webhook requests to a channel',
  },
  ntfy: { label: 'ntfy', example: 'https://ntfy.sh/my-topic', hint: 'The URL of the topic' },
};

export const channelTitle = (kind: string): string =>
  Object.hasOwn(channels, kind) ? channels[kind as keyof typeof channels].label : kind;

export interface NotifierDraft {
  kind: keyof typeof channels;
  name: string;
  url: string;
  secret: string;
  smtp: string;
  from: string;
  to: string;
  username: string;
  password: string;
  events: string[];
}

/** The address of a channel often contains its token. */
export const NOTIFIER_SECRETS = ['url', 'secret', 'password'];

/** Returns a signing secret for a webhook: 160 random bits in hexadecimal. */
export const generateSecret = (): string =>
  Array.from(crypto.getRandomValues(new Uint8Array(20)), (byte) =>
    byte.toString(16).padStart(2, '0'),
  ).join('');

export const emptyNotifier: NotifierDraft = {
  kind: 'webhook',
  name: '',
  url: '',
  secret: '',
  smtp: '',
  from: '',
  to: '',
  username: '',
  password: '',
  events: [PROBLEMS],
};

/** Returns an error message for each invalid field of the draft. */
export function notifierFaults(d: NotifierDraft): Partial<Record<keyof NotifierDraft, string>> {
  const out: ReturnType<typeof notifierFaults> = {};
  const name = nameWrong(d.name);
  if (name) out.name = name;
  if (d.kind !== 'email') {
    if (!/^https?:\/\/\S+$/.test(d.url.trim()))
      out.url = 'Use an address that starts with https:// or http://.';
    if (d.kind === 'webhook' && d.secret && (d.secret.length < 16 || d.secret.length > 256))
      out.secret = 'Use 16 to 256 characters, or leave it empty to generate one.';
  } else {
    if (!/^smtps?:\/\/\S+$/.test(d.smtp)) out.smtp = 'Use smtps://host or smtp://host.';
    if (!/^\S+@\S+$/.test(d.from)) out.from = 'Enter an e-mail address.';
    if (addresses(d.to).length === 0 || !addresses(d.to).every((a) => /^\S+@\S+$/.test(a)))
      out.to = 'Enter e-mail addresses, separated by commas.';
  }
  return out;
}

export const addresses = (text: string): string[] =>
  text
    .split(/[,;\s]+/)
    .map((a) => a.trim())
    .filter(Boolean);

export function notifierBody(d: NotifierDraft): AddNotifier {
  if (d.kind !== 'email')
    return {
      kind: d.kind,
      name: d.name,
      url: d.url.trim(),
      ...(d.secret ? { secret: d.secret } : {}),
      events: d.events,
    } as AddNotifier;
  const login = d.username
    ? { username: d.username.trim(), ...(d.password ? { password: d.password } : {}) }
    : {};
  return {
    kind: d.kind,
    name: d.name,
    smtp: d.smtp.trim(),
    from: d.from.trim(),
    to: addresses(d.to),
    ...login,
    events: d.events,
  } as AddNotifier;
}
