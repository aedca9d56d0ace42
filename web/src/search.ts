// The validators for the query parameters of the routes in `router.tsx`. A URL is untrusted input, so each drops what is invalid.

import type { WindowChoice } from './features/maintenance';
import { MAX_SHARDS } from './shared/lib/shards';
import type { Sort } from './shared/ui/DataTable';

/** The query parameters as the router has parsed them. */
type Raw = Record<string, unknown>;

/** Returns a non-empty string of at most `most` characters. The router parses digits as a number, which is turned back. */
const text = (value: unknown, most = 200): string | undefined => {
  const read = typeof value === 'number' ? String(value) : value;
  return typeof read === 'string' && read !== '' && read.length <= most ? read : undefined;
};

function oneOf<T extends string | number>(value: unknown, known: readonly T[]): T | undefined {
  return known.find((k) => k === value);
}

/** Returns an integer from `least` to `most`. */
function integer(value: unknown, least: number, most: number): number | undefined {
  const read = Number(text(value));
  return Number.isInteger(read) && read >= least && read <= most ? read : undefined;
}

/** Returns at most 40 names of a list, or `undefined` if it has none. */
function names(value: unknown): string[] | undefined {
  const found = (Array.isArray(value) ? value : []).flatMap((n) => text(n, 60) ?? []).slice(0, 40);
  return found.length > 0 ? found : undefined;
}

/** Removes the properties that are `undefined`, so that URLs stay short. */
function clean<T extends object>(found: T): T {
  return Object.fromEntries(Object.entries(found).filter(([, v]) => v !== undefined)) as T;
}

/** Parses a sort order: `name` is ascending, and `-name` descending. */
export const sortOf = (value: string | undefined): Sort | undefined =>
  value ? { by: value.replace(/^-/, ''), down: value.startsWith('-') } : undefined;

export const sortText = (sort: Sort): string => `${sort.down ? '-' : ''}${sort.by}`;

/** `next` is the page to open after signing in. It must be a path on this site, so that a link cannot redirect to another one. */
export function signIn(raw: Raw): { next?: string } {
  const next = text(raw['next'], 2000);
  return clean({
    next:
      next?.startsWith('/') && !next.startsWith('//') && !next.includes('\\') ? next : undefined,
  });
}

export interface ClustersSearch {
  q?: string;
  status?: string;
  engine?: string;
  only?: 'attention' | 'unrecoverable';
  sort?: string;
}

export function clusters(raw: Raw): ClustersSearch {
  return clean({
    q: text(raw['q']),
    status: text(raw['status']),
    engine: text(raw['engine']),
    only: oneOf(raw['only'], ['attention', 'unrecoverable'] as const),
    sort: text(raw['sort'], 40),
  });
}

/** The choices of the create wizard. */
export interface CreateSearch {
  step?: 2 | 3;
  /** `q` and `category` filter the catalogue of engines. */
  q?: string;
  category?: string;
  engine?: string;
  version?: string;
  postgis?: true;
  plan?: string;
  host?: string;
  /** New machines, in place of `plan` and `host`. `machine` is their plan at the provider. */
  rent?: true;
  provider?: string;
  region?: string;
  machine?: string;
  mode?: string;
  shards?: number;
  replicas?: number;
  name?: string;

  /** The hour of the daily backup, in the browser's time zone. */
  hour?: number;
  storages?: string[];
  /** Whether point-in-time recovery is on. Without it, the server decides. */
  pitr?: boolean;
  /** Turns off automatic failover. */
  failover?: false;
  /** Whether TLS is required. Without it, the server decides. */
  tls?: boolean;
  maintenance?: WindowChoice;
}

function windowChoice(value: unknown): WindowChoice | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  const raw = value as Raw;
  return {
    on: raw['on'] === true,
    window: text(raw['window']) ?? '',
    zone: text(raw['zone']) ?? '',
    autoUpgrade: raw['autoUpgrade'] === true,
    weeklyRestart: raw['weeklyRestart'] === true,
  };
}

export function create(raw: Raw): CreateSearch {
  const storages = names(raw['storages']);
  return clean({
    step: oneOf(raw['step'], [2, 3] as const),
    q: text(raw['q']),
    category: text(raw['category'], 40),
    engine: text(raw['engine'], 40),
    version: text(raw['version'], 40),
    postgis: raw['postgis'] === true ? (true as const) : undefined,
    plan: text(raw['plan'], 40),
    host: text(raw['host'], 63),
    rent: raw['rent'] === true ? (true as const) : undefined,
    provider: text(raw['provider']),
    region: text(raw['region']),
    machine: text(raw['machine']),
    mode: text(raw['mode'], 40),
    shards: integer(raw['shards'], 1, MAX_SHARDS),
    replicas: integer(raw['replicas'], 0, 7),
    name: text(raw['name'], 60),

    hour: integer(raw['hour'], 0, 23),
    storages,
    pitr: typeof raw['pitr'] === 'boolean' ? raw['pitr'] : undefined,
    failover: raw['failover'] === false ? (false as const) : undefined,
    tls: typeof raw['tls'] === 'boolean' ? raw['tls'] : undefined,
    maintenance: windowChoice(raw['maintenance']),
  });
}

/** The restore dialog of a cluster, over whichever of its pages is open. */
export interface RestoreSearch {
  /** A backup's id, or `newest`. */
  restore?: string;
  /** A moment, in place of the backup. */
  at?: string;
  /** The ID of a change, in place of both: the restore stops just before it. */
  before?: string;
  to?: 'new' | 'this' | 'other' | 'tables';
}

export function restoring(raw: Raw): RestoreSearch {
  return clean({
    restore: text(raw['restore'], 60),
    at: text(raw['at'], 40),
    before: text(raw['before'], 60),
    to: oneOf(raw['to'], ['new', 'this', 'other', 'tables'] as const),
  });
}

const linkedDialogs = [
  'add',
  'backup',
  'copy',
  'delete',
  'finalize-upgrade',
  'migrate',
  'move',
  'promote',
  'reboot',
  'refresh',
  'reindex',
  'release',
  'remove',
  'resize',
  'restart',
  'resync',
  'rotate',
  'shards',
  'start',
  'start-empty',
  'stop',
  'undo-upgrade',
  'upgrade',
  'use-storage',
] as const;

export type LinkedDialog = (typeof linkedDialogs)[number];

/** Another dialog of a cluster, which the action of a message leads to. */
export interface DialogSearch {
  dialog?: LinkedDialog;
  /** The node or storage that the dialog is about. */
  subject?: string;
}

export function cluster(raw: Raw): RestoreSearch & DialogSearch {
  return clean({
    ...restoring(raw),
    dialog: oneOf(raw['dialog'], linkedDialogs),
    subject: text(raw['subject'], 60),
  });
}

export interface NodesSearch {
  view?: 'topology';
  node?: string;
  sort?: string;
}

export function nodes(raw: Raw): NodesSearch {
  return clean({
    view: oneOf(raw['view'], ['topology'] as const),
    node: text(raw['node'], 60),
    sort: text(raw['sort'], 40),
  });
}

const ranges = ['15m', '24h', '7d', '30d'] as const;

/** A custom period. */
interface Moments {
  since?: string;
  until?: string;
}

const moments = (raw: Raw): Moments => ({
  since: text(raw['since'], 40),
  until: text(raw['until'], 40),
});

const recent = ['15m', '1h', '24h', '7d'] as const;

export interface RecentPeriod extends Moments {
  range?: (typeof recent)[number];
}

export const period = (raw: Raw): RecentPeriod => ({
  ...moments(raw),
  range: oneOf(raw['range'], recent),
});

export interface MetricsSearch extends Moments {
  /** Absent for the default, the last hour. */
  range?: (typeof ranges)[number];
  /** Nodes that are left out. */
  without?: string[];
}

export function metrics(raw: Raw): MetricsSearch {
  return clean({
    ...moments(raw),
    range: oneOf(raw['range'], ranges),
    without: names(raw['without']),
  });
}

/** `open` lets a link open the main dialog of a page, such as "Add storage". */
export const opening = (raw: Raw): { open?: true } =>
  clean({ open: raw['open'] === true ? (true as const) : undefined });

/** `open` adds a notification channel, and `heartbeat` a heartbeat. */
export const alerts = (raw: Raw): { open?: true; heartbeat?: true } =>
  clean({ ...opening(raw), heartbeat: raw['heartbeat'] === true ? (true as const) : undefined });

/** `open` is the export of the project kit, and `kit` that of the recovery kit. */
export const recovery = (raw: Raw): { open?: true; kit?: true } =>
  clean({ ...opening(raw), kit: raw['kit'] === true ? (true as const) : undefined });

export { clean, oneOf, text };
