import type { Storage } from '~/api/schema';

/** The storage that each project begins with. */
export const LOCAL = 'local';

export const takesBackups = (s: Storage): boolean => !s.rekeyed && !s.as_of;

/** The names of the off-site storages that take backups, oldest first. IDs begin with their time. */
export const offsiteNames = (all: readonly Storage[]): string[] =>
  all
    .filter((s) => s.offsite && takesBackups(s))
    .toSorted((a, b) => a.id.localeCompare(b.id))
    .map((s) => s.name);

export const sameStorages = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((name) => b.includes(name));

/** A request names no storages if the default is unchanged: only then can an off-site copy fail without failing the request. */
export const storagesUnlessDefault = (
  chosen: readonly string[],
  usual: readonly string[],
): { storages?: string[] } => (sameStorages(chosen, usual) ? {} : { storages: [...chosen] });
