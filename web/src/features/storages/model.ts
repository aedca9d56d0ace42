import type {
  AddStorage,
  Backup,
  Check,
  Storage,
  StorageReads,
  StorageTraffic,
} from '~/api/schema';
import { bytes, count } from '~/shared/lib/bytes';
import { nameWrong } from '~/shared/lib/name';
import { READ_BUDGET_HELP } from './limits';
import { LOCAL } from '~/shared/lib/storageList';

/** The title and the description (`says`) of each kind of storage. */
const kinds: Record<string, { title: string; says: string }> = {
  local: { title: 'Local', says: 'A directory on a machine that runs Mainstay.' },
  s3: { title: 'S3', says: 'A bucket of any S3-compatible store.' },
  sftp: { title: 'SFTP', says: 'A directory on another machine, over SSH.' },
  borg: { title: 'Borg', says: 'Borg repositories, local or over SSH.' },
  snapshot: {
    title: 'Snapshots',
    says: 'Snapshots on the disk of the databases: restored in seconds, but lost if the machine is lost.',
  },
};

export const kindTitleOf = (kind: string): string =>
  Object.hasOwn(kinds, kind) ? (kinds[kind]?.title ?? kind) : kind;

/** A field in the form of a storage. `name` is its name in the request. */
export interface Field {
  name: keyof AddStorage & string;
  label: string;
  help?: string;
  placeholder?: string;
  required?: boolean;
  secret?: boolean;
  /** The field has several lines, such as a key or a certificate. */
  long?: boolean;
  number?: boolean;
  /** The field is shown under “Advanced”. */
  advanced?: boolean;
  /** The choices of a select. If an option has `sends`, the request gets that in place of its `value`. */
  options?: readonly { value: string; label: string; sends?: boolean | number | null }[];
}

const region: Field = {
  name: 'region',
  label: 'Region label',
  help: 'Location of the storage. Backups with copies in two regions need two different labels',
  placeholder: 'eu-central',
  advanced: true,
};

const offsite: Field = {
  name: 'offsite',
  label: 'Off-site',
  advanced: true,
  help: 'Whether the storage survives the loss of the machine that runs Mainstay',
  options: [
    { value: '', label: 'Automatic: yes for S3, SFTP and Borg over SSH' },
    { value: 'yes', label: 'Yes', sends: true },
    { value: 'no', label: 'No', sends: false },
  ],
};

const readBudget: Field = {
  name: 'read_budget',
  label: 'Read budget',
  advanced: true,
  help: `${READ_BUDGET_HELP} Many providers charge for downloads`,
  options: [
    { value: '', label: 'Automatic: 1 if off-site, otherwise no limit' },
    ...[0, 1, 2, 4, 10].map((n) => ({
      value: String(n),
      label: `${count(n, 'full read')} a month`,
      sends: n,
    })),
    { value: 'none', label: 'No limit', sends: null },
  ],
};

export interface StorageForm {
  kind: AddStorage['kind'];
  title: string;
  says: string;
  fields: readonly Field[];
}

/** The kinds of storage that can be added, each with its fields. They match the options of `mainstay storage add`. */
export const addable: readonly StorageForm[] = [
  {
    kind: 's3',
    ...(kinds['s3'] as { title: string; says: string }),
    fields: [
      {
        name: 'endpoint',
        label: 'Endpoint',
        placeholder: 'https://s3.example.com',
        help: 'URL without the bucket name',
        required: true,
      },
      { name: 'bucket', label: 'Bucket', help: 'The bucket must already exist', required: true },
      { name: 'prefix', label: 'Prefix', help: 'Folder in the bucket', advanced: true },
      { name: 'access_key', label: 'Access key', required: true },
      {
        name: 'secret_key',
        label: 'Secret key',
        help: 'Stored encrypted',
        required: true,
        secret: true,
      },
      {
        name: 'session_token',
        label: 'Session token',
        help: 'Only for temporary credentials. Stored encrypted',
        secret: true,
        advanced: true,
      },
      {
        name: 's3_region',
        label: 'Region for signing',
        help: 'Leave empty to detect',
        placeholder: 'us-east-1',
        advanced: true,
      },
      {
        name: 'path_style',
        label: 'Addressing style',
        advanced: true,
        options: [
          { value: 'auto', label: 'Automatic' },
          { value: 'on', label: 'Path' },
          { value: 'off', label: 'Virtual host' },
        ],
      },
      {
        name: 'ca',
        label: 'Certificates to trust',
        help: 'In PEM format. Trusted in addition to the system certificates',
        long: true,
        advanced: true,
      },
      region,
      offsite,
      readBudget,
    ],
  },
  {
    kind: 'sftp',
    ...(kinds['sftp'] as { title: string; says: string }),
    fields: [
      { name: 'host', label: 'Host', placeholder: 'backup.example.org', required: true },
      { name: 'port', label: 'Port', placeholder: '22', number: true, advanced: true },
      { name: 'user', label: 'User', required: true },
      { name: 'path', label: 'Directory', placeholder: '/srv/mainstay', required: true },
      {
        name: 'host_key',
        label: 'Host key',
        help: 'Public key of the server, as in known_hosts. A server with another key is refused',
        placeholder: 'ssh-ed25519 AAAA…',
        required: true,
        long: true,
      },
      {
        name: 'ssh_key',
        label: 'Private key',
        help: 'OpenSSH, PEM. Stored encrypted',
        required: true,
        secret: true,
        long: true,
      },
      region,
      offsite,
      readBudget,
    ],
  },
  {
    kind: 'borg',
    ...(kinds['borg'] as { title: string; says: string }),
    fields: [
      {
        name: 'repository',
        label: 'Repository',
        placeholder: 'ssh://borg@backup.example.org/./mainstay',
        help: 'An SSH URL, or an absolute path on this host',
        required: true,
      },
      {
        name: 'host_key',
        label: 'Host key',
        help: 'For SSH only. Public key of the server, as in known_hosts',
        long: true,
      },
      {
        name: 'ssh_key',
        label: 'Private key',
        help: 'For SSH only. Stored encrypted',
        secret: true,
        long: true,
      },
      region,
      offsite,
      readBudget,
    ],
  },
  {
    kind: 'local',
    ...(kinds['local'] as { title: string; says: string }),
    fields: [
      {
        name: 'path',
        label: 'Directory',
        placeholder: '/mnt/backup',
        help: 'An absolute path. It is created if it does not exist: mount the disk first',
        required: true,
      },
      region,
      offsite,
      readBudget,
    ],
  },
];

/** The texts of a form by field name. */
export type Draft = Record<string, string>;

const isPort = (text: string) => /^\d+$/.test(text) && Number(text) >= 1 && Number(text) <= 65_535;

/** Validates the name and the fields, and returns an error for each invalid one. */
export function faults(fields: readonly Field[], draft: Draft): Draft {
  const out: Draft = {};
  const wrong = nameWrong(draft['name'] ?? '');
  if (wrong) out['name'] = wrong;
  for (const f of fields) {
    const value = draft[f.name]?.trim() ?? '';
    if (f.required && value === '') out[f.name] = `${f.label} is required.`;
    else if (f.number && value !== '' && !isPort(value))
      out[f.name] = 'Enter a number from 1 to 65535.';
  }
  return out;
}

export const bodyOf = (
  kind: AddStorage['kind'],
  fields: readonly Field[],
  draft: Draft,
): AddStorage => ({ kind, name: draft['name'] ?? '', ...filled(fields, draft) });

/** Returns the fields that are not empty, converted to the types of the request. */
export function filled(fields: readonly Field[], draft: Draft): Partial<AddStorage> {
  const body: Record<string, unknown> = {};
  for (const f of fields) {
    // Multi-line values are not trimmed, because a key is invalid without its final line feed.
    const value = f.long
      ? (draft[f.name] ?? '').replace(/\r\n/g, '\n')
      : (draft[f.name]?.trim() ?? '');
    if (value.trim() === '') continue;
    const sends = f.options?.find((option) => option.value === value)?.sends;
    if (sends !== undefined) body[f.name] = sends;
    else body[f.name] = f.number ? Number(value) : value;
  }
  return body;
}

/** Splits the checks that did not pass into required ones (`failed`) and optional ones (`lacks`), which are only advice. */
export function weaknesses(rows: readonly Check[]): { failed: Check[]; lacks: Check[] } {
  return {
    failed: rows.filter((r) => !r.ok && !r.optional),
    lacks: rows.filter((r) => !r.ok && r.optional),
  };
}

/** Whether the last health check failed. */
export const unwell = (s: Storage): boolean => s.last_check?.ok === false;

const CHECK_TITLES: Record<string, string> = {
  reach: 'Connection',
  reachable: 'Connection',
  sign_in: 'Sign in',
  read_back: 'Read back',
  versioning: 'Versioning',
  object_lock: 'Object lock',
  conditional_put: 'Conditional writes',
};

export function checkName(name: string): string {
  if (Object.hasOwn(CHECK_TITLES, name)) return CHECK_TITLES[name] ?? name;
  const words = name.replaceAll('_', ' ');
  return words.charAt(0).toUpperCase() + words.slice(1);
}

/** The advice for each failed check, by the name of the check. */
const ADVICE: Record<string, string> = {
  reach:
    'Check whether the storage server is running, whether its address is correct, and whether this machine may connect to it.',
  sign_in:
    'Check whether the key or user was changed on the storage server. If so, enter the new one with “Change credentials…” in the storage’s menu.',
  bucket: 'Create the bucket, or check that the access key has access to it.',
  directory: 'Create the directory, or give Mainstay’s system user read and write access to it.',
  permissions:
    'Make Mainstay’s system user the owner of the directory, and give nobody else access (chown, chmod 700).',
  placement: 'Choose a directory outside the data directories of the databases.',
  writable:
    'Check whether the disk is full or mounted read-only, and whether Mainstay’s system user may write to the directory.',
  write: 'Check whether the storage is full, and whether these credentials may write.',
  read: 'Do not use this storage for backups: data read from it differs from what was written.',
  list_after_write:
    'Do not use this storage for backups yet: its file list does not show new files immediately.',
  multipart:
    'Allow the access key to make and abort multipart uploads and to list their parts (s3:PutObject, s3:ListMultipartUploadParts, s3:AbortMultipartUpload).',
  space: 'Free up space in the storage, keep backups for a shorter time, or add a larger storage.',
  uploads: 'Use “Check now” to test the storage. Mainstay retries failed uploads by itself.',
  clock: 'Synchronize the clocks of this machine and the storage server with NTP.',
};

export const wayOut = (row: Check): string | undefined =>
  Object.hasOwn(ADVICE, row.name) ? ADVICE[row.name] : undefined;

/** Whether the storage is lost together with the machine that runs Mainstay. */
export const isHere = (s: Storage): boolean => !s.offsite;

/** Whether a storage can be marked as off-site. Snapshots are on the disk of the databases, and `local` is in the data directory. */
export const mayBeOffsite = (s: Storage): boolean => s.kind !== 'snapshot' && s.name !== LOCAL;

/**
 * Whether Mainstay had to create the directory when the storage was added, which hints at a mistyped path or a disk that is not mounted.
 * Only the check within five seconds of adding the storage counts.
 */
export function madeDirectory(s: Storage): boolean {
  const { last_check: last } = s;
  const whenAdded =
    s.name !== LOCAL && last && Math.abs(Date.parse(last.at) - Date.parse(s.created_at)) < 5000;
  return Boolean(whenAdded && last.rows.some((r) => r.name === 'directory_created'));
}

/** How many backups of how many clusters a storage holds. */
export interface Stored {
  backups: number;
  clusters: number;
  /** The sum of the bytes that its copies added. Data that backups share is counted once. */
  bytes: number;
}

export function storedIn(storage: string, backups: readonly Backup[]): Stored {
  const clusters = new Set<string>();
  let [n, sum] = [0, 0];
  for (const b of backups) {
    const copy = b.copies.find(
      (c) => c.storage === storage && c.status !== 'failed' && c.status !== 'expired',
    );
    if (!copy) continue;
    n += 1;
    sum += copy.added_bytes ?? 0;
    clusters.add(b.cluster);
  }
  return { backups: n, clusters: clusters.size, bytes: sum };
}

/** Returns a text such as "160 backups of 12 clusters, 41 GB written." `whole` is false if not all backups were loaded. */
export function storedText({ backups, clusters, bytes: sum }: Stored, whole: boolean): string {
  if (backups === 0)
    return whole ? 'No backups yet.' : 'This storage has none of the latest backups.';
  return `${whole ? '' : 'More than '}${count(backups, 'backup')} of ${count(clusters, 'cluster')}, ${bytes(sum)} written.`;
}

/** Describes the bytes and the requests that a provider may charge for. */
export function trafficText(t: StorageTraffic): string {
  const moved = `${bytes(t.sent_bytes)} sent, ${bytes(t.received_bytes)} received`;
  if (typeof t.write_requests !== 'number') return `${moved}.`;
  return `${moved}; ${count(t.write_requests, 'write or list request')}, ${count(t.read_requests ?? 0, 'read')}, ${count(t.delete_requests ?? 0, 'deletion')}.`;
}

/** The forecast of scrubs and automatic restore tests, and what they have used. */
export function readsText(r: StorageReads): string {
  const used = `about ${bytes(r.used_bytes)} in the last 31 days, by ${count(r.scrubs, 'scrub')} and ${count(r.restore_tests, 'restore test')}`;
  return `Scrubs and restore tests are expected to download about ${bytes(r.expected_bytes)} a month. Used: ${used}.`;
}
