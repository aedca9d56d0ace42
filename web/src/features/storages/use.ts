import type { Backup, Cluster, Schedule } from '~/api/schema';
import { restorable } from '~/features/backups';

/** A cluster or a group (not a person) that could start to use a storage, with those of its schedules that do not use it yet. */
export interface User {
  kind: 'clusters' | 'groups';
  name: string;
  schedules: readonly Schedule[];
}

export function usersOf(storage: string, all: readonly Schedule[]): User[] {
  const found = new Map<string, User>();
  for (const s of all.filter((x) => !x.storages.includes(storage))) {
    const [kind, name] = s.group
      ? (['groups', s.group] as const)
      : (['clusters', s.cluster ?? ''] as const);
    const before = found.get(`${kind} ${name}`)?.schedules ?? [];
    found.set(`${kind} ${name}`, { kind, name, schedules: [...before, s] });
  }
  return [...found.values()].toSorted(
    (a, b) => a.kind.localeCompare(b.kind) || a.name.localeCompare(b.name),
  );
}

/** The most existing backups that are copied when a storage is put to use. It is limited because each copy is an operation of its own. */
export const MOST_COPIES = 100;

/** Good backups of some clusters that have no copy in a storage, the newest first. */
export function copyable(
  storage: string,
  clusters: readonly string[],
  backups: readonly Backup[],
): Backup[] {
  const isThere = (b: Backup) =>
    b.copies.some((c) => c.storage === storage && c.status !== 'failed' && c.status !== 'expired');
  return backups
    .filter((b) => clusters.includes(b.cluster) && restorable(b) && !isThere(b))
    .toSorted((a, b) => b.created_at.localeCompare(a.created_at));
}

/** The clusters that could use a storage and do not. Staging copies need no backups. */
export const clustersWithout = (storage: string, all: readonly Cluster[]): Cluster[] =>
  all.filter(
    (c) =>
      !c.copy &&
      c.status !== 'deleted' &&
      c.status !== 'deleting' &&
      !c.storages?.includes(storage),
  );

/** "shop, cache, blog and 2 more". */
export function someNames(names: readonly string[], most = 3): string {
  return names.length > most
    ? `${names.slice(0, most).join(', ')} and ${names.length - most} more`
    : names.join(', ');
}
