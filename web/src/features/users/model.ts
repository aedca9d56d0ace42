import { wordOf, type EnumTable } from '~/api/enums';
import type { DbAccess, DbUser, PatchDbUser, ReplicationSlot } from '~/api/schema';
import { isUnreadable } from '~/shared/lib/amounts';
import { engineBytes } from '~/shared/lib/bytes';
import { inputValue } from '~/shared/lib/time';
import type { Scope } from './scopes';

const accessTitles: EnumTable<DbAccess, string> = {
  'read-only': 'Read-only',
  consume: 'Consume',
  'read-write': 'Read-write',
  owner: 'Owner',
  replication: 'Replication',
};

export const accessTitle = (access: string): string => wordOf(accessTitles, access);

/** Says what a user may do. An imported user has no access level. */
export const accessText = (user: DbUser): string =>
  user.keeps_grants
    ? 'Imported grants'
    : `${accessTitle(user.access)}${user.binary_log ? ', binary log' : ''}`;

/** Lists the databases or key patterns that a user is limited to, or says that the user has all. */
export const scopeText = (user: DbUser, { field, things }: Scope): string =>
  user[field].join(field === 'keys' ? ' ' : ', ') ||
  (user.keeps_grants ? 'As granted' : `All ${things}`);

/** Says whether a user can log in. An expired user may still be able to, until Mainstay has disabled it. */
export function statusText(user: DbUser, now: number): string {
  if (user.expires_at && Date.parse(user.expires_at) <= now)
    return user.disabled ? 'Expired' : 'Expired, not disabled yet';
  return user.disabled ? 'Disabled' : 'Enabled';
}

export function limitsText({
  connection_limit: connections,
  statement_timeout_ms: timeout,
}: DbUser): string {
  const limits = [
    connections ? `${connections} ${connections === 1 ? 'connection' : 'connections'}` : '',
    timeout ? `${timeout / 1000} s per statement` : '',
  ];
  return limits.filter(Boolean).join(', ') || 'None';
}

/** The form for a database user's rights and limits. An empty limit means no limit. */
export interface UserForm {
  access: DbAccess;
  /** Whether an imported user keeps its own grants, so that `access` does not apply. */
  keepsGrants: boolean;
  binaryLog: boolean;
  databases: string[];
  /** Key patterns, separated by spaces or commas. */
  patterns: string;
  connections: number | string;
  timeoutSeconds: number | string;
  /** The value of a `datetime-local` input. Empty means never. */
  expires: string;
}

/** Stands for a date without its time, which the browser reports as an empty value. */
export const INCOMPLETE_TIME = 'incomplete';

export const emptyForm: UserForm = {
  access: 'read-only',
  keepsGrants: false,
  binaryLog: false,
  databases: [],
  patterns: '',
  connections: '',
  timeoutSeconds: '',
  expires: '',
};

export const formOf = (user: DbUser): UserForm => ({
  access: user.access,
  keepsGrants: user.keeps_grants ?? false,
  binaryLog: user.binary_log ?? false,
  databases: user.databases,
  patterns: user.keys.join(' '),
  connections: user.connection_limit ?? '',
  timeoutSeconds: user.statement_timeout_ms ? user.statement_timeout_ms / 1000 : '',
  expires: user.expires_at ? inputValue(Date.parse(user.expires_at)).slice(0, 16) : '',
});

/** Why the form cannot be sent, or nothing. */
export function formFault(form: UserForm): string | undefined {
  if (form.expires === INCOMPLETE_TIME)
    return 'Enter the date and the time of the expiry, or neither.';
  return isUnreadable(form.timeoutSeconds)
    ? 'Enter a statement timeout such as 30, 500ms or 5 min.'
    : undefined;
}

/** The fields of a request, in which 0 means no limit. A replication user cannot be limited to databases or keys. */
export function requestOf(form: UserForm) {
  const replicates = form.access === 'replication';
  return {
    access: form.access,
    binary_log: form.access === 'owner' && form.binaryLog,
    databases: replicates ? [] : form.databases.map((name) => name.trim()).filter(Boolean),
    // A comma in brackets, as in `{a,b}:*`, belongs to its pattern.
    keys: replicates ? [] : form.patterns.split(/\s+|,(?![^{[\s]*[}\]])/).filter(Boolean),
    connection_limit: Number(form.connections),
    statement_timeout_ms: Math.round(Number(form.timeoutSeconds) * 1000),
    expires: form.expires ? (new Date(form.expires).toJSON() ?? form.expires) : 'never',
  };
}

/** Only what was edited, so that a change that somebody else made meanwhile stays. */
export function patchOf(user: DbUser, form: UserForm): PatchDbUser {
  const before: Record<string, unknown> = requestOf(formOf(user));
  // Each access level is a change for an imported user.
  if (user.keeps_grants && !form.keepsGrants) before.access = undefined;
  return Object.fromEntries(
    Object.entries(requestOf(form)).filter(
      ([field, value]) => JSON.stringify(value) !== JSON.stringify(before[field]),
    ),
  ) as PatchDbUser;
}

/** How long the old password may work after a rotation, in seconds. */
export const overlaps = [
  { value: '0', label: 'Ends at once' },
  { value: '900', label: 'Works for 15 minutes' },
  { value: '3600', label: 'Works for 1 hour' },
  { value: '86400', label: 'Works for 1 day' },
  { value: '604800', label: 'Works for 7 days' },
];

export const slotDatabase = (slot: ReplicationSlot): string =>
  slot.database || 'None (physical slot)';

export const slotState = (slot: ReplicationSlot): string =>
  slot.lost
    ? 'Lost: the consumer needs a new slot'
    : slot.active
      ? 'Consumer connected'
      : 'No consumer';

export function retainedText({
  retained_bytes: retained,
  limit_bytes: limit,
}: ReplicationSlot): string {
  if (typeof retained !== 'number') return 'None';
  return `${engineBytes(retained)}${typeof limit === 'number' ? ` of ${engineBytes(limit)}` : ', no limit'}`;
}
