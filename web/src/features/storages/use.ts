import type { Backup, Schedule } from '~/api/schema';
import { restorable } from '~/features/backups';

/** Whose backups can go to a storage: a cluster or a group, with those of its schedules that do not use it yet. */
export interface User {
  kind: 'clusters' | 'groups';
  name: string;
  schedules: readonly Schedule[];
}

export function usersOf(storage: string, all: readonly Schedule[]): User[] {
  const found = new Map<string, User>();
  for (const s of all.filter((x) => !x.storages.includes(storage))) {
    const [kind, name] = s.group ? (['groups', s.group] as const) : (['clusters', s.cluster ?? ''] as const);
    const before = found.get(`${kind} ${name}`)?.schedules ?? [];
    found.set(`${kind} ${name}`, { kind, name, schedules: [...before, s] });
  }
  return [...found.values()].toSorted((a, b) => a.kind.localeCompare(b.kind) || a.name.localeCompare(b.name));
}

/** Each copy is an operation of its own. */
export const MOST_COPIES = 100;

/** Good backups of some clusters that have no copy in a storage, the newest first. */
export function copyable(storage: string, clusters: readonly string[], backups: readonly Backup[]): Backup[] {
  const isThere = (b: Backup) => b.copies.some((c) => c.storage === storage && c.status !== 'failed' && c.status !== 'expired');
  return backups
    .filter((b) => clusters.includes(b.cluster) && restorable(b) && !isThere(b))
    .toSorted((a, b) => b.created_at.localeCompare(a.created_at));
}
