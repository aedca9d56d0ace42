import type {
  AttachCluster,
  CreateCluster,
  EngineEntry,
  Host,
  Mode,
  PlannedCluster,
  SizePlan,
} from '~/api/schema';
import { savedWindow, timeZone, windowBody, type WindowChoice } from '~/features/maintenance';
import type { Rented } from '~/features/providers';
import { count, engineBytes } from '~/shared/lib/bytes';
import { nameWrong } from '~/shared/lib/name';
import { MAX_SHARD_REPLICAS, USUAL_SHARDS } from '~/shared/lib/shards';

import { clean, type CreateSearch } from '~/search';
import {
  canAddNodes,
  canChoose,
  isAttached,
  isCommon,
  modeLabel,
  modesOf,
  offeredVersion,
  ordered,
  POSTGIS,
  postgisBuild,
  versionsOf,
} from './catalogue';

/** Returns why a new cluster cannot have this name, or `undefined` if it can. */
export function nameFault(
  name: string,
  taken: readonly string[],
  project: string,
): string | undefined {
  return (
    nameWrong(name) ?? (taken.includes(name) ? `${name} already exists in ${project}.` : undefined)
  );
}

/** The options of the form that creates a cluster, with the defaults filled in. */
export interface Choice {
  engine: EngineEntry;
  /** A version or a series. Without one, the server chooses. */
  version?: string;
  postgis: boolean;
  mode: Mode;
  /** 1 unless the mode is `sharded`. */
  shards: number;
  /** The number of nodes besides the first, in each shard. */
  replicas: number;
  /** The size plan of each node. Without one, the nodes share the whole machine. */
  plan?: string;
  /** The host for all nodes. Without one, the server chooses. */
  host?: string;
  severalHosts: boolean;
  /** A new machine for each node, in place of `plan` and `host`. */
  rented?: Rented;
}

/** Builds the choice from the URL's parameters, with defaults for those that are missing or invalid. Returns `undefined` if no engine can be chosen. */
export function chosen(
  search: CreateSearch,
  engines: readonly EngineEntry[],
  plans?: readonly SizePlan[],
  hosts: readonly Host[] = [],
  rented?: Rented,
): Choice | undefined {
  const candidates = ordered(engines).filter((e) => !isAttached(e) && !e.experimental);
  const entry =
    engines.find((e) => e.name === search.engine && canChoose(e)) ??
    candidates.find((e) => e.available && isCommon(e)) ??
    candidates.find(canChoose);
  if (!entry) return undefined;
  const engine = rented ? withoutPackages(entry) : entry;
  const version = offeredVersion(engine, search.version);
  const defaultMode =
    engine.modes.find((m) => m === 'primary-replica') ?? engine.modes[0] ?? 'single';
  const mode = modesOf(engine).find((m) => m === search.mode) ?? defaultMode;
  // The URL's plan and host are accepted unchecked until the lists of plans and hosts are loaded.
  const plan = plans
    ? plans.find((p) => p.name === search.plan && !p.shared && !p.unavailable)?.name
    : search.plan;
  const host =
    hosts.length === 0 || hosts.some((h) => h.name === search.host) ? search.host : undefined;
  const postgis =
    search.postgis === true && version !== undefined && postgisBuild(engine, version) !== undefined;
  return {
    engine,
    version,
    postgis,
    mode,
    ...shapeOf(mode, search),
    ...(rented ? { rented } : { plan, host }),
    severalHosts: hosts.length > 1,
  };
}

/** Leaves out the versions that come from the system's packages, because a new machine gets only Mainstay's own builds. */
const withoutPackages = (e: EngineEntry): EngineEntry => ({
  ...e,
  versions: e.versions.filter((v) => e.builds?.some((b) => b.installed && b.version === v)),
});

/** Why the new machines cannot be ordered yet, or nothing. */
export function rentBlocked({ rented, engine }: Choice): string | undefined {
  if (rented && versionsOf(engine).length === 0)
    return `Mainstay has no build of ${engine.title} to install on new machines. Add a host, install the packages there, and choose Existing hosts.`;
  return rented && !rented.order ? 'Choose a region and a plan for the new machines.' : undefined;
}

function shapeOf(
  mode: Mode,
  { shards = USUAL_SHARDS, replicas }: CreateSearch,
): Pick<Choice, 'shards' | 'replicas'> {
  if (mode === 'sharded') return { shards, replicas: Math.min(replicas ?? 1, MAX_SHARD_REPLICAS) };
  // A multi-primary cluster needs a majority of its nodes, so it takes three nodes to survive the loss of one.
  const defaultReplicas = mode === 'multi-primary' ? 2 : 1;
  return { shards: 1, replicas: mode === 'single' ? 0 : replicas || defaultReplicas };
}

export const hasFailover = ({ mode }: Choice): boolean => mode === 'primary-replica';

export const canPitr = ({ engine, mode }: Choice): boolean =>
  mode !== 'multi-primary' && engine.capabilities.includes('point_in_time');

export const hourText = (hour: number): string => `${String(hour).padStart(2, '0')}:00`;

/**
 * Returns the request for the dry run. It leaves out what the user has not chosen, so that the plan has the server's defaults. The name and
 * the maintenance window are typed, so they are checked only with the creation.
 */
export function dryRunBody(choice: Choice, search: CreateSearch): Omit<CreateCluster, 'name'> {
  const isSharded = choice.mode === 'sharded';
  return clean({
    engine: choice.engine.name,
    version: choice.postgis ? `${choice.version}+${POSTGIS}` : choice.version,
    install: true,
    mode: isSharded ? undefined : choice.mode,
    shards: isSharded ? choice.shards : undefined,
    replicas: choice.mode === 'single' ? undefined : choice.replicas,
    auto_failover: hasFailover(choice) ? search.failover !== false : undefined,
    plan: choice.plan,
    hosts: choice.host ? [choice.host] : undefined,
    machines: choice.rented?.order,
    require_tls: search.tls,
    storages: search.storages,
    schedule: clean({
      time_zone: timeZone(),
      times: search.hour === undefined ? undefined : [hourText(search.hour)],
    }),
    point_in_time: canPitr(choice) && search.pitr !== undefined ? { on: search.pitr } : undefined,
  });
}

/** The options that protect a new cluster. An option is `undefined` until the user has chosen it or the dry run has answered. */
export interface Options {
  failover: boolean;
  requireTls?: boolean;
  backupTime?: string;
  storages?: readonly string[];
  pitr?: boolean;
  maintenance?: WindowChoice;
}

/** Combines the user's choices with the server's defaults from `planned`. The default window is moved to the browser's time zone. */
export function optionsOf(choice: Choice, search: CreateSearch, planned?: PlannedCluster): Options {
  const window = planned?.maintenance_window;
  const maintenance =
    search.maintenance ?? (window ? { ...savedWindow(window), zone: timeZone() } : undefined);
  const canUpgrade = choice.engine.capabilities.includes('auto_upgrade');
  return {
    failover: search.failover !== false,
    requireTls: search.tls ?? planned?.require_tls,
    backupTime: search.hour === undefined ? planned?.backup_times[0] : hourText(search.hour),
    storages: search.storages ?? planned?.backup_storages,
    pitr:
      canPitr(choice) && (search.pitr ?? (planned && typeof planned.pitr_keep_days === 'number')),
    // The window may have been chosen for another engine.
    maintenance: maintenance && {
      ...maintenance,
      autoUpgrade: maintenance.autoUpgrade && canUpgrade,
    },
  };
}

/** Returns the request that creates the cluster. */
export const createBody = (
  choice: Choice,
  search: CreateSearch,
  { maintenance }: Options,
): CreateCluster => ({
  ...dryRunBody(choice, search),
  name: search.name ?? '',
  maintenance_window: maintenance && windowBody(maintenance),
});

/** Returns a sentence for each option that affects safety, whether it is on or off. An option that is not known yet has none. */
export function safetyLines(choice: Choice, options: Options, planned?: PlannedCluster): string[] {
  const { failover, requireTls, backupTime, storages, pitr, maintenance } = options;
  const keepDays = planned?.backup_keep_days;
  const kept = keepDays ? `, kept ${count(keepDays, 'day')}` : '';
  const pitrDays = planned?.pitr_keep_days;
  const upgrades = maintenance?.autoUpgrade ? 'with' : 'without';
  const restart = maintenance?.weeklyRestart ? ', with a weekly restart' : '';
  return [
    hasFailover(choice) && `Automatic failover is ${failover ? 'on' : 'off'}.`,
    requireTls !== undefined && `TLS is ${requireTls ? 'required' : 'not required'}.`,
    backupTime &&
      storages &&
      `Backed up every day at ${backupTime} (${timeZone()})${kept} in ${storages.join(', ')}.`,
    pitr &&
      pitrDays &&
      `Point-in-time recovery to any second of the last ${count(pitrDays, 'day')}.`,
    pitr === false && 'No point-in-time recovery.',
    maintenance?.on &&
      `Maintenance ${maintenance.window} (${maintenance.zone}), ${upgrades} automatic upgrades${restart}.`,
    !maintenance?.on &&
      (maintenance ?? planned) &&
      'No maintenance window, and no automatic upgrades.',
  ].filter((line) => typeof line === 'string');
}

/** Returns the request that attaches an existing cluster. Empty fields are left out: the server reads an empty setting as one to remove. */
export const attachmentOf = (
  engine: string,
  name: string,
  settings: Readonly<Record<string, string>>,
  user: string,
  password: string,
): AttachCluster => ({
  name,
  engine,
  settings: Object.fromEntries(
    Object.entries(settings).flatMap(([key, value]) => (value.trim() ? [[key, value.trim()]] : [])),
  ),
  ...(user ? { user } : {}),
  ...(password ? { password } : {}),
});

/** Returns the word for the nodes of a multi-primary cluster. Those of an engine with a quorum are not called primaries. */
export const peersWord = ({ engine, mode }: Choice): string =>
  modeLabel(engine, mode) === 'cluster' ? 'nodes' : 'primaries';

export function nodesText(choice: Choice): string {
  const { mode, shards, replicas } = choice;
  if (mode === 'multi-primary') return `${1 + replicas} ${peersWord(choice)}`;
  if (mode === 'sharded')
    return `${count(shards, 'shard')}, each with 1 primary and ${count(replicas, 'replica')}`;
  return mode === 'single' ? '1 node' : `1 primary, ${count(replicas, 'replica')}`;
}

/** What to know before a mode is chosen, one sentence each. */
export function modeNotes(engine: EngineEntry, mode: Mode): readonly string[] {
  if (mode === 'multi-primary') return engine.multi_primary_notes ?? [];
  if (mode === 'sharded')
    return ['The keys are divided among shards. Applications need a cluster client.'];
  return mode === 'single' && canAddNodes(engine)
    ? [
        `You can add ${engine.modes.includes('primary-replica') ? 'replicas' : 'nodes'} later without downtime.`,
      ]
    : [];
}

export const nodesOf = ({ shards, replicas }: Choice): number => shards * (1 + replicas);

/** Whether the server puts the nodes on different hosts where it can. */
export const isSpread = (c: Choice): boolean =>
  c.rented !== undefined || (c.severalHosts && !c.host);

/** Returns a warning if all nodes will run on one host. */
export function togetherText(c: Choice): string | undefined {
  if (nodesOf(c) === 1 || isSpread(c)) return undefined;
  const where = c.severalHosts ? `host ${c.host}` : 'this machine';
  return `${nodesOf(c) === 2 ? 'Both nodes' : `All ${nodesOf(c)} nodes`} will run on ${where}. If it fails, the cluster is down.`;
}

/** Returns a plan's title and size. The shared plan describes the first host, so with several hosts it gets a general text. */
export const planWords = (p: SizePlan, severalHosts: boolean): { title: string; size: string } =>
  p.shared && severalHosts
    ? { title: 'Whole host', size: 'CPUs, memory and disk of the node’s host' }
    : { title: p.title, size: sizeText(p) };

/** "2 CPUs, 4 GB memory, 40 GB disk". */
export const sizeText = (p: SizePlan): string =>
  `${count(p.cpus, 'CPU')}, ${engineBytes(p.memory_bytes)} memory, ${engineBytes(p.storage_bytes)} disk`;

const HOURS_A_MONTH = 730;

const rounded = (n: number, digits: number): string =>
  new Intl.NumberFormat('en', { maximumFractionDigits: digits }).format(n);

/** Formats a price as "4.5/month". Plans have no currency. */
export const monthText = (price: number): string => `${rounded(price, price < 100 ? 2 : 0)}/month`;

/** Formats the price of all nodes together: "0.0411/h · 30/month (730 h)". */
export function priceText(monthly: number, nodes: number): string {
  const total = monthly * nodes;
  return `${rounded(total / HOURS_A_MONTH, 4)}/h · ${monthText(total)} (${HOURS_A_MONTH} h)`;
}

/** One node of a plan: "Small: 1 CPU, 2 GB memory, 20 GB disk, 5/month". */
export function planText(p: SizePlan, severalHosts = false): string {
  const { title, size } = planWords(p, severalHosts);
  return `${title}: ${size}${typeof p.price_per_month === 'number' ? `, ${monthText(p.price_per_month)}` : ''}`;
}
