import type { Backup, Cluster, EngineEntry, Mode } from '~/api/schema';
import { asSentence } from '~/shared/lib/messages';
import { isSharded, nodeStatus } from '~/shared/lib/nodes';
import { describeRecovery, type RecoveryStatus } from '~/shared/lib/recoverability';
import { lookOf, trouble, type Tone } from '~/shared/lib/statuses';
import type { Clock } from '~/shared/lib/time';
import type { ClustersSearch } from '~/search';

export type EngineTitle = (name: string, version?: string) => string;

/** These are extensions of PostgreSQL: their clusters have its version, not their own. */
export const hasPostgresVersion = (engine: string): boolean =>
  engine === 'timescaledb' || engine === 'hydra';

/** Returns a function that gives an engine's title with its version. An engine that is not in `engines` is shown by its name. */
export function titlesOf(engines: readonly Pick<EngineEntry, 'name' | 'title'>[]): EngineTitle {
  return (name, version) => {
    const title = engines.find((e) => e.name === name)?.title ?? name;
    if (!version) return title;
    // A title may end with the major version, as "Camunda 8" does.
    return hasPostgresVersion(name)
      ? `${title} on PostgreSQL ${version}`
      : `${title.replace(/ \d+$/, '')} ${version}`;
  };
}

const modes: Record<string, string> = {
  single: 'single',
  'primary-replica': 'primary and replicas',
  'multi-primary': 'multi-primary',
  cluster: 'cluster',
  sharded: 'sharded',
  replicated: 'replicated',
};

export const modeTitle = (mode: Mode | string): string =>
  Object.hasOwn(modes, mode) ? (modes[mode] ?? mode) : mode;

/** A cluster without shards is converted by the same request that changes their number. */
export const shardsAction = (c: Cluster): string =>
  isSharded(c) ? 'Change shards' : 'Convert to shards';

/** Returns the latest time at which any of the cluster's nodes was observed. */
export function heardAt(c: Cluster): number | undefined {
  const times = c.nodes.map((n) => Date.parse(n.observed_at)).filter((t) => !Number.isNaN(t));
  return times.length > 0 ? Math.max(...times) : undefined;
}

/** Returns the sentence, with its tone, that says how far the cluster can be recovered. */
export function recoverabilityOf(c: Cluster, now: number, clock: Clock = {}): RecoveryStatus {
  const context = { alerts: c.alerts, heardAt: heardAt(c), deleted: c.status === 'deleted' };
  return describeRecovery(c.recoverability, now, context, clock);
}

/** Returns the status of point-in-time recovery while it is on but not available yet, with the error of each failing storage. */
export function pitrStart(c: Cluster): RecoveryStatus | undefined {
  const p = c.point_in_time;
  if (!p?.on || p.from) return undefined;
  const failing = p.storages.filter((s) => s.trouble).map((s) => `${s.storage}: ${s.trouble}`);
  if (failing.length === 0)
    return {
      tone: 'busy',
      text: 'Point-in-time recovery is starting: available after the first backup.',
    };
  return {
    tone: 'warn',
    text: `Point-in-time recovery has not started. ${failing.map((f) => asSentence(f)).join(' ')} Mainstay keeps trying.`,
  };
}

export const toneOf = (c: Cluster): Tone => lookOf('cluster', c.status).tone;

/** Whether the cluster's status is bad, a warning or unknown, or the cluster has an active alert. */
export function needsAttention(c: Cluster): boolean {
  return (
    ['bad', 'warn', 'unknown'].includes(toneOf(c)) ||
    (c.alerts ?? []).some((a) => a.state !== 'cleared')
  );
}

/** Sorts the clusters that need attention first, then by the severity of their status, then by name. */
export function byTrouble(a: Cluster, b: Cluster): number {
  return (
    Number(needsAttention(b)) - Number(needsAttention(a)) ||
    trouble(toneOf(a)) - trouble(toneOf(b)) ||
    a.name.localeCompare(b.name)
  );
}

export function filtered(
  all: readonly Cluster[],
  search: ClustersSearch,
  engineTitle: EngineTitle = titlesOf([]),
): Cluster[] {
  const q = search.q?.toLowerCase();
  return all.filter(
    (c) =>
      (!q ||
        `${c.name} ${engineTitle(c.engine, c.version)} ${c.status_reason ?? ''} ${c.nodes.map((n) => n.name).join(' ')}`
          .toLowerCase()
          .includes(q)) &&
      (!search.status || c.status === search.status) &&
      (!search.engine || c.engine === search.engine) &&
      (search.only !== 'attention' || needsAttention(c)) &&
      (search.only !== 'unrecoverable' || !c.recoverability.to),
  );
}

/** "3 nodes running", "2 nodes running, 1 seeding". */
export function nodesSentence(c: Cluster): string {
  if (c.nodes.length === 0) return 'No nodes yet';
  const counts = new Map<string, number>();
  for (const status of c.nodes.map(nodeStatus)) counts.set(status, (counts.get(status) ?? 0) + 1);
  return [...counts]
    .map(
      ([status, n], i) =>
        `${n}${i === 0 ? (n === 1 ? ' node' : ' nodes') : ''} ${lookOf('node', status).word.toLowerCase()}`,
    )
    .join(', ');
}

/** Returns why the cluster cannot be stopped or deleted, or `undefined` if it is not protected. */
export function protection(c: Cluster): string | undefined {
  return c.protected ? `${c.name} is protected. Turn off termination protection first.` : undefined;
}

/** Returns why the cluster cannot be backed up now, or `undefined` if it can. Some engines can be backed up while they are stopped. */
export function backupBlocked(
  c: Cluster,
  engine: Pick<EngineEntry, 'capabilities'> | undefined,
): string | undefined {
  const readsStopped = c.status === 'stopped' && engine?.capabilities.includes('stopped_backups');
  return c.attached || readsStopped || c.status === 'running' || c.status === 'degraded'
    ? undefined
    : `${c.name} is not running.`;
}

/** Whether to offer a start without data, because the cluster's data may be lost. The server asks the hosts whether it really is. */
export const mayStartEmpty = (c: Cluster): boolean =>
  !c.attached && ['failed', 'unreachable', 'stopped'].includes(c.status);

/** Whether the backup holds data, which the deletion of its cluster either keeps or deletes too. */
export const isKept = (b: Backup): boolean => b.status === 'completed' || b.status === 'partial';
