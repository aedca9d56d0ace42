import { entryOf, valueName, type EnumTable } from '~/api/enums';
import type {
  DumpPart,
  MigrationCheck,
  MigrationNouns,
  MigrationPlan,
  MigrationProfile,
  MigrationRequest,
  Operation,
} from '~/api/schema';
import { bytes } from '~/shared/lib/bytes';
import { MIGRATION_LABELS } from '~/shared/lib/migrationFlags';
import { trouble, type Tone } from '~/shared/lib/statuses';

/** The form for the source database of a migration, as the user typed it. */
export interface Draft {
  host: string;
  port: string;
  database: string;
  user: string;
  password: string;
  tls: 'verify' | 'require' | 'off';
  ca: string;
  /** Connection options in the form of a URL query: `name=value&name=value`. */
  options: string;
  /** The user trusts the source, so dump and restore tools with known vulnerabilities may be used. */
  trusted: boolean;
  /** The data is copied once, even if the source could be followed. */
  once: boolean;
}

export const empty: Draft = {
  host: '',
  port: '',
  database: '',
  user: '',
  password: '',
  tls: 'verify',
  ca: '',
  options: '',
  trusted: false,
  once: false,
};

/**
 * Returns the fields that a stored draft leaves out. A URL that is being typed in `host` may have a password, and so may the options.
 * `trusted` is left out so that the user has to confirm it again.
 */
export const secretsOf = (draft: Draft): (keyof Draft)[] => [
  'password',
  'trusted',
  ...(/[/@]/.test(draft.host) ? (['host'] as const) : []),
  ...(/pass|pwd|secret|token|key|jaas/i.test(draft.options) ? (['options'] as const) : []),
];

/** What the user chose for a migration or an import, besides its source. */
export interface Choices {
  withRoles: boolean;
  /** A further database of the cluster. Empty means the cluster's own. */
  into: string;
}

export const defaultChoices: Choices = { withRoles: true, into: '' };

/** The fields of a request for the choices that the engine supports. */
export function optionsFor(
  choices: Choices,
  profile?: Pick<MigrationProfile, 'supports_roles' | 'supports_databases'>,
): Pick<MigrationRequest, 'with_roles' | 'into'> {
  const into = choices.into.trim();
  return {
    ...(profile?.supports_roles && choices.withRoles ? { with_roles: true } : {}),
    ...(profile?.supports_databases && into ? { into } : {}),
  };
}

export const encryptions = [
  { value: 'verify', label: 'TLS with a valid certificate' },
  { value: 'require', label: MIGRATION_LABELS.tlsRequire },
  { value: 'off', label: MIGRATION_LABELS.tlsOff },
] as const;

/**
 * Returns the encryption that a URL asks for with its scheme, PostgreSQL's `sslmode` or MySQL's `ssl-mode`, or else an empty string. Every
 * mode with TLS verifies the certificate, until the user chooses otherwise.
 */
function encryptionOf(url: URL, isSchemeEncrypted?: boolean | null): Draft['tls'] | '' {
  if (isSchemeEncrypted) return 'verify';
  const mode = [...url.searchParams].find(([name]) => /^ssl[-_]?mode$/i.test(name))?.[1];
  if (mode === undefined) return isSchemeEncrypted === false ? 'off' : '';
  return /^disabled?$/i.test(mode) ? 'off' : 'verify';
}

/**
 * Reads a connection URL in the host field, and returns the fields that it sets. Returns `undefined` if the text is not a
 * URL.
 */
export function pasted(
  text: string,
  profile?: Pick<MigrationProfile, 'schemes' | 'takes_options'>,
): Partial<Draft> | undefined {
  const [, name, rest] = /^([^/]+):\/\/(.*)$/.exec(text.trim()) ?? [];
  // With a scheme that it knows, the parser would drop the ports 80 and 443.
  const neutral = `source://${rest}`;
  if (!name || !URL.canParse(neutral)) return undefined;
  const url = new URL(neutral);
  const scheme = profile?.schemes.find((s) => s.name === name.toLowerCase());
  const parts = {
    host: url.hostname.replace(/^\[|\]$/g, ''),
    port: url.port || String(scheme?.port ?? ''),
    database: percentDecoded(url.pathname.slice(1)),
    user: percentDecoded(url.username),
    password: percentDecoded(url.password),
    tls: encryptionOf(url, scheme?.encrypted),
    options: profile?.takes_options ? url.search.slice(1) : '',
  };
  return Object.fromEntries(Object.entries(parts).filter(([, value]) => value !== ''));
}

/** Decodes a part of a URL. A part that is not encoded, such as the password `50%off`, is returned as it is. */
function percentDecoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Parses the options into pairs. A plus sign is not read as a space, just as in the command line. */
const optionsOf = (d: Draft): [string, string][] => [
  ...new URLSearchParams(d.options.trim().replaceAll('+', '%2B')),
];

/** What the form says about an engine's source, beyond its profile. */
export interface SourceHints {
  /** Present if the source has no default user. */
  user?: string;
  options?: { text: string; example: string };
}

export const sourceHints: Partial<Record<string, SourceHints>> = {
  rabbitmq: {
    user: 'Enter a user with the tag administrator.',
    options: {
      text: 'Set management_port if the management API is not at port 15671, or at 15672 without TLS.',
      example: 'management_port=8080',
    },
  },
  kafka: {
    options: {
      text: 'Set sasl_mechanism to choose how the user logs in.',
      example: 'sasl_mechanism=PLAIN',
    },
  },
};

/**
 * Validates the form and returns an error for each invalid field. `named` says whether the engine has named databases. An engine without
 * them is migrated as a whole, and needs a user only if its hints ask for one.
 */
export function faults(
  d: Draft,
  named = true,
  hints: SourceHints = {},
): Partial<Record<keyof Draft, string>> {
  const wrong: Partial<Record<keyof Draft, string>> = {};
  if (!d.host.trim()) wrong.host = 'Enter the host name or IP address.';
  if (named && !d.database.trim()) wrong.database = 'Enter the name of the database.';
  if (named && !d.user.trim()) wrong.user = 'Enter the user who owns the database.';
  if (hints.user && !d.user.trim()) wrong.user = hints.user;
  const port = Number(d.port);
  if (d.port.trim() && !(Number.isInteger(port) && port >= 1 && port <= 65_535))
    wrong.port = 'Enter a number from 1 to 65535.';
  const names = optionsOf(d).map(([name]) => name);
  if (new Set(names).size < names.length) wrong.options = 'An option is given twice. Remove one.';
  return wrong;
}

export function requestOf(cluster: string, d: Draft): MigrationRequest {
  const source = {
    host: d.host.trim(),
    port: d.port.trim() ? Number(d.port) : null,
    database: d.database.trim(),
    user: d.user.trim(),
    password: d.password,
    tls: d.tls,
    ca: d.ca.trim() || null,
    options: Object.fromEntries(optionsOf(d)),
  };
  return { cluster, source, trust_source: d.trusted, ...(d.once ? { method: 'once' } : {}) };
}

const ENCRYPTION_EFFECTS = {
  verify: 'The connection uses TLS, and the certificate is verified.',
  require: 'The connection uses TLS, but the certificate is not verified.',
  off: 'The connection is not encrypted.',
};

/** Returns a sentence for each choice of a request that affects safety. */
export function safetyLines(request: MigrationRequest, supportsRoles = false): string[] {
  const { source, into } = request;
  return [
    source && `Source: ${source.host}${source.database ? `, ${source.database}` : ''}.`,
    source?.tls && entryOf(ENCRYPTION_EFFECTS, source.tls),
    request.trust_source && 'Tools with known vulnerabilities may be used.',
    supportsRoles &&
      `Roles and their privileges are ${request.with_roles ? 'included' : 'left out'}.`,
    into && `The data goes into the database ${into}.`,
  ].filter((line) => typeof line === 'string');
}

/**
 * Yields a dump file in Base64 parts for the upload, so that it is never in memory as a whole. An empty file yields one empty part, which
 * replaces an earlier upload.
 */
export async function* partsOf(file: Blob, size = 512 * 1024): AsyncGenerator<DumpPart> {
  for (let offset = 0; offset === 0 || offset < file.size; offset += size) {
    const part = new Uint8Array(await file.slice(offset, offset + size).arrayBuffer());
    let text = '';
    // `String.fromCharCode` is called in batches, because the number of arguments of a call is limited.
    for (let at = 0; at < part.length; at += 8192)
      text += String.fromCharCode(...part.subarray(at, at + 8192));
    yield { offset, data: btoa(text) };
  }
}

const tones: EnumTable<MigrationCheck['result'], Tone> = {
  ok: 'good',
  warning: 'warn',
  stop: 'bad',
};

export const checkTone = (check: Pick<MigrationCheck, 'result'>): Tone =>
  entryOf(tones, check.result) ?? 'unknown';

/** Sorts checks so that those that stop the migration come first. */
export function sorted(checks: readonly MigrationCheck[]): MigrationCheck[] {
  return checks.toSorted((a, b) => trouble(checkTone(a)) - trouble(checkTone(b)));
}

/** Says what the migration does to the source and its applications. */
export function impact(plan: Pick<MigrationPlan, 'method' | 'cluster' | 'source_effect'>): string {
  if (plan.method === 'live')
    return `Applications can keep writing to the source during the copy. You choose when they switch to ${plan.cluster}.`;
  if (plan.source_effect === 'unchanged')
    return 'The source is not changed, and still accepts writes. Stop the applications that write to it first; otherwise the migration fails.';
  if (plan.source_effect === 'emptied')
    return `The source is emptied: its messages are moved to ${plan.cluster}. Stop all applications that use it first.`;
  if (plan.source_effect && plan.source_effect !== 'read_only')
    return `Effect on the source: ${valueName(plan.source_effect)}.`;
  return `The source becomes read-only when the migration starts: applications that use it get errors until they connect to ${plan.cluster}.`;
}

const counted = (noun: string, n: number): string =>
  `${noun.charAt(0).toUpperCase()}${noun.slice(1)}: ${n}.`;

/** Says how many tables and bytes the source has, as far as that is known. */
export const extent = (plan: Pick<MigrationPlan, 'tables' | 'bytes' | 'nouns'>): string =>
  [
    plan.tables ? counted(plan.nouns?.tables ?? 'tables', plan.tables) : '',
    plan.bytes ? `Size: ${bytes(plan.bytes)}.` : '',
  ]
    .join(' ')
    .trim();

/**
 * Whether a live migration has copied all data and replicates changes until the user cuts over. This is also true after a failed cutover.
 */
export const awaitsCutover = (o: Pick<Operation, 'cutover'>): boolean =>
  o.cutover?.is_offered === true;

export const cutoverFailed = (o: Pick<Operation, 'cutover'>): boolean =>
  Boolean(o.cutover?.failed_at);

export const isUnderWay = (o: Pick<Operation, 'kind' | 'status'>): boolean =>
  o.kind === 'migrate' && ['queued', 'running', 'unwinding', 'stuck'].includes(o.status);

export interface Result {
  notes: string[];
  /** The statement that allows writes to the old database again. */
  allow?: string;
  /** For how many seconds writes were paused. */
  paused?: number;
  /** How many tables and rows arrived, in the engine's words. */
  arrived?: string;
  /** The state of a source that was not made read-only. */
  source?: string;
  /** The database that has the data, if it is not the one in the cluster's URL. */
  database?: string;
  /** The logins that have become database users, if there are any. */
  users?: string;
}

/** The output of a migration's operation. The API schema does not give its type. */
interface Output {
  notes?: string[];
  to_allow_writes?: string | null;
  paused_seconds?: number | null;
  tables?: number | null;
  rows?: number | null;
  nouns?: MigrationNouns | null;
  source_effect?: MigrationPlan['source_effect'];
  database?: string | null;
  users?: string[];
}

const sourceStates = {
  read_only: undefined,
  unchanged: 'The source still accepts writes, which are not copied.',
  emptied: 'The messages that have arrived in the cluster are no longer at the source.',
};

/** Turns the output of a migration into the texts that the dialog shows. */
export function resultOf(operation: Pick<Operation, 'output'>): Result {
  const output = (operation.output ?? {}) as Output;
  const nouns = output.nouns ?? { tables: 'tables', rows: output.tables ? 'rows' : 'rows or keys' };
  const rows = typeof output.rows === 'number' ? counted(nouns.rows, output.rows) : '';
  // If the engine has one noun for tables and rows, only one count is shown.
  const isRepeated = nouns.tables === nouns.rows && rows !== '';
  const tables = output.tables && !isRepeated ? counted(nouns.tables, output.tables) : '';
  return {
    notes: output.notes ?? [],
    allow: output.to_allow_writes ?? undefined,
    paused: output.paused_seconds ?? undefined,
    arrived: `${tables} ${rows}`.trim() || undefined,
    source: entryOf(sourceStates, output.source_effect ?? 'read_only'),
    database: output.database ?? undefined,
    users: output.users?.join(', ') || undefined,
  };
}
