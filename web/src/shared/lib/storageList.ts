import type { Cluster, Storage } from '~/api/schema';

/** The storage that each project begins with. */
export const LOCAL = 'local';

export const takesBackups = (s: Storage): boolean => !s.rekeyed && !s.as_of;

/** The names of the off-site storages that take backups, oldest first. IDs begin with their time. */
export const offsiteNames = (all: readonly Storage[]): string[] =>
  all
    .filter((s) => s.offsite && takesBackups(s))
    .toSorted((a, b) => a.id.localeCompare(b.id))
    .map((s) => s.name);

/** The storages that the server gives a new cluster. */
export const defaultStorages = (offsite: readonly string[]): string[] => [
  LOCAL,
  ...offsite.slice(0, 1),
];

/** The storages that all of these clusters use, or `local` if there are none. The server gives them to a new schedule. */
export function sharedStorages(clusters: readonly Pick<Cluster, 'storages'>[]): string[] {
  const shared = (clusters[0]?.storages ?? []).filter((name) =>
    clusters.every((c) => c.storages?.includes(name)),
  );
  return shared.length > 0 ? shared : [LOCAL];
}

export const sameStorages = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((name) => b.includes(name));

/** A request names no storages if the default is unchanged: only then can an off-site copy fail without failing the request. */
export const storagesUnlessDefault = (
  chosen: readonly string[],
  usual: readonly string[],
): { storages?: string[] } => (sameStorages(chosen, usual) ? {} : { storages: [...chosen] });
