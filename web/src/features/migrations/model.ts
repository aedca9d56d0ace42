import type { DumpPart, MigrationCheck, MigrationPlan, MigrationRequest, Operation } from '~/api/schema';
import type { Tone } from '~/shared/lib/statuses';

/** A source as it is typed. */
export interface Draft {
  host: string;
  port: string;
  database: string;
  user: string;
  password: string;
  tls: 'verify' | 'require' | 'off';
  ca: string;
  trusted: boolean;
}

export const empty: Draft = { host: '', port: '', database: '', user: '', password: '', tls: 'verify', ca: '', trusted: false };

export const encryptions = [
  { value: 'verify', label: 'TLS with a valid certificate' },
  { value: 'require', label: 'TLS with any certificate' },
  { value: 'off', label: 'None' },
] as const;

/** A connection URL in the field of the host fills all fields that it has. */
export function pasted(text: string): Partial<Draft> | undefined {
  if (!text.includes('://') || !URL.canParse(text.trim())) return undefined;
  const url = new URL(text.trim());
  const parts = {
    host: url.hostname.replace(/^\[|\]$/g, ''),
    port: url.port,
    database: decodeURIComponent(url.pathname.slice(1)),
    user: decodeURIComponent(url.username),
    password: decodeURIComponent(url.password),
  };
  return Object.fromEntries(Object.entries(parts).filter(([, value]) => value !== ''));
}

/** An engine without named databases is migrated as a whole, and has a default user. */
export function faults(d: Draft, named = true): Partial<Record<keyof Draft, string>> {
  const wrong: Partial<Record<keyof Draft, string>> = {};
  if (!d.host.trim()) wrong.host = 'Enter the host name or IP address.';
  if (named && !d.database.trim()) wrong.database = 'Enter the name of the database.';
  if (named && !d.user.trim()) wrong.user = 'Enter the user who owns the database.';
  const port = Number(d.port);
  if (d.port.trim() && !(Number.isInteger(port) && port >= 1 && port <= 65_535)) wrong.port = 'Enter a number from 1 to 65535.';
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
  };
  return { cluster, source, trust_source: d.trusted };
}

/** A file in the parts that the server takes, so that it is never held as a whole. An empty file has one part: it replaces an earlier upload. */
export async function* partsOf(file: Blob, size = 512 * 1024): AsyncGenerator<DumpPart> {
  for (let offset = 0; offset === 0 || offset < file.size; offset += size) {
    const part = new Uint8Array(await file.slice(offset, offset + size).arrayBuffer());
    let text = '';
    // A call takes only so many arguments.
    for (let at = 0; at < part.length; at += 8192) text += String.fromCharCode(...part.subarray(at, at + 8192));
    yield { offset, data: btoa(text) };
  }
}

export const tones: Record<MigrationCheck['result'], Tone> = { ok: 'good', warning: 'warn', stop: 'bad' };

/** What is in the way comes first. */
export function sorted(checks: readonly MigrationCheck[]): MigrationCheck[] {
  const rank = { stop: 0, warning: 1, ok: 2 };
  return checks.toSorted((a, b) => rank[a.result] - rank[b.result]);
}

/** What a person should know before it starts. */
export const impact = (plan: Pick<MigrationPlan, 'method' | 'cluster'>): string =>
  plan.method === 'live'
    ? `Applications can keep writing to the source during the copy. You choose when they switch to ${plan.cluster}.`
    : `The source becomes read-only when the migration starts: applications that use it get errors until they connect to ${plan.cluster}.`;

/** The cluster has all data, and follows until somebody decides. The server names the command only then: also after a cutover that failed. */
export const awaitsCutover = (o: Pick<Operation, 'cutover'>): boolean => o.cutover?.is_offered === true;

export const cutoverFailed = (o: Pick<Operation, 'cutover'>): boolean => Boolean(o.cutover?.failed_at);

export const isUnderWay = (o: Pick<Operation, 'kind' | 'status'>): boolean => o.kind === 'migrate' && ['queued', 'running', 'unwinding', 'stuck'].includes(o.status);

export interface Result {
  notes: string[];
  /** What allows writes to the old database again. */
  allow?: string;
  paused?: number;
  /** How many tables and rows arrived. */
  arrived?: string;
}

export function resultOf(operation: Pick<Operation, 'output'>): Result {
  const output = (operation.output ?? {}) as { notes?: string[]; to_allow_writes?: string | null; paused_seconds?: number | null; tables?: number | null; rows?: number | null };
  const tables = output.tables ? `Tables: ${output.tables}.` : '';
  const rows = typeof output.rows === 'number' ? `${tables ? 'Rows' : 'Rows or keys'}: ${output.rows}.` : '';
  return { notes: output.notes ?? [], allow: output.to_allow_writes ?? undefined, paused: output.paused_seconds ?? undefined, arrived: `${tables} ${rows}`.trim() || undefined };
}
