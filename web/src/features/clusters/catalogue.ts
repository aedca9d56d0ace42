import type { EnumTable, Known } from '~/api/enums';
import type { EngineBuild, EngineCategory, EngineEntry, Mode } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import type { CreateSearch } from '~/search';
import { hasPostgresVersion, modeTitle } from './model';

/** The titles of the engines' categories, in the order in which they are shown. */
const CATEGORIES: EnumTable<EngineCategory, string> = {
  databases: 'Databases',
  caches: 'Caches',
  analytics: 'Analytics',
  messaging: 'Messaging',
  identity: 'Identity',
  infrastructure: 'Infrastructure',
};

const isKnown = (category: string): category is Known<EngineCategory> =>
  Object.hasOwn(CATEGORIES, category);

export const categoryTitle = (category: string): string =>
  isKnown(category) ? CATEGORIES[category] : category;

/** Returns the categories that have an engine. Those that the dashboard does not know come last. */
export function categoriesOf(engines: readonly EngineEntry[]): string[] {
  const used = new Set(engines.flatMap((e): string[] => (e.category ? [e.category] : [])));
  const known = Object.keys(CATEGORIES).filter((c) => used.has(c));
  return [...known, ...[...used].filter((c) => !isKnown(c))];
}

/** Whether the engine is installed, or Mainstay can install it. */
export const canChoose = (engine: EngineEntry): boolean =>
  engine.available || (engine.builds ?? []).length > 0;

/** The versions that are installed or that Mainstay can install, newest first. */
export function versionsOf(engine: EngineEntry): string[] {
  const all = new Set([...engine.versions, ...(engine.builds ?? []).map((b) => b.version)]);
  return [...all].toSorted((a, b) => b.localeCompare(a, 'en', { numeric: true }));
}

/** Returns the version or series that the URL asks for, if the engine has it. Otherwise the server chooses. */
export const offeredVersion = (
  engine: EngineEntry,
  wanted: string | undefined,
): string | undefined =>
  versionsOf(engine).some((v) => v === wanted || v.startsWith(`${wanted}.`)) ? wanted : undefined;

/** Returns the build to download for a version that is not installed. Of several, it takes the one with the fewest extensions. */
export function missingBuild(engine: EngineEntry, version: string): EngineBuild | undefined {
  if (engine.versions.includes(version)) return undefined;
  return engine.builds
    ?.filter((b) => b.version === version)
    .toSorted((a, b) => b.extensions.length - a.extensions.length)
    .at(-1);
}

/** Labels a version, with the size of its download if it needs one: "18.6 (41 MB download)". */
export function versionText(engine: EngineEntry, version: string): string {
  const download = missingBuild(engine, version)?.download_bytes;
  const text = hasPostgresVersion(engine.name) ? `PostgreSQL ${version}` : version;
  return download ? `${text} (${engineBytes(download)} download)` : text;
}

/** Labels a version in a list of choices, where an installed one stands beside downloads. */
export const versionChoice = (engine: EngineEntry, version: string): string =>
  versionText(engine, version) + (engine.versions.includes(version) ? ' (installed)' : '');

export const POSTGIS = 'postgis';

/** The build of a version that includes PostGIS, if there is one. */
export const postgisBuild = (engine: EngineEntry, version: string): EngineBuild | undefined =>
  engine.builds?.findLast((b) => b.version === version && b.extensions.includes(POSTGIS));

/** Returns the newest version that has a build with PostGIS. */
export const newestPostgisVersion = (engine: EngineEntry): string | undefined =>
  versionsOf(engine).find((version) => postgisBuild(engine, version));

const COMMON = ['postgres', 'mysql', 'mariadb', 'valkey', 'redis'];

export const isCommon = (engine: EngineEntry): boolean => COMMON.includes(engine.name);

const placeOf = (e: EngineEntry) => (isCommon(e) ? COMMON.indexOf(e.name) : COMMON.length);

/** Sorts experimental engines last. In each of the two groups, engines that can be chosen come first; ties follow the order of `COMMON`. */
export const ordered = (engines: readonly EngineEntry[]): EngineEntry[] =>
  engines.toSorted(
    (a, b) =>
      Number(Boolean(a.experimental)) - Number(Boolean(b.experimental)) ||
      Number(canChoose(b)) - Number(canChoose(a)) ||
      placeOf(a) - placeOf(b),
  );

/** Returns the engines that match the search text and the category, in the order of `ordered`. */
export function found(
  engines: readonly EngineEntry[],
  { q = '', category }: Pick<CreateSearch, 'q' | 'category'>,
): EngineEntry[] {
  const words = q.toLowerCase().split(/\s+/).filter(Boolean);
  const fits = (e: EngineEntry) => {
    const text = [e.name, e.title, e.purpose, categoryTitle(e.category ?? '')]
      .join(' ')
      .toLowerCase();
    return (!category || e.category === category) && words.every((word) => text.includes(word));
  };
  return ordered(engines.filter(fits));
}

const has = (engine: EngineEntry | undefined, capability: string): boolean =>
  engine?.capabilities.some((c) => c === capability) ?? false;

/** Whether the engine's clusters run outside of Mainstay, which only backs them up. */
export const isAttached = (engine: EngineEntry | undefined): boolean => has(engine, 'attached');

export const canShard = (engine: EngineEntry | undefined): boolean => has(engine, 'shards');

/** The API lists no mode `sharded`: a cluster gets that by its number of shards. */
export const modesOf = (engine: EngineEntry): Mode[] =>
  canShard(engine) ? [...engine.modes, 'sharded'] : engine.modes;

/** The `mode_label` that a cluster of this engine would have. */
export const modeLabel = (engine: EngineEntry, mode: Mode): string =>
  mode === 'multi-primary' && has(engine, 'quorum') ? 'cluster' : mode;

export const canAddNodes = (engine: EngineEntry): boolean =>
  engine.modes.some((m) => m !== 'single');

const MODES: Record<string, string> = {
  single: 'single node',
  'primary-replica': 'primary with replicas',
};

/** "Single node or multi-primary". */
export function modesText(engine: EngineEntry): string {
  const text = new Intl.ListFormat('en-GB', { type: 'disjunction' }).format(
    modesOf(engine).map((m) => MODES[m] ?? modeTitle(modeLabel(engine, m))),
  );
  return text.replace(/^./, (c) => c.toUpperCase());
}

/** The known problems of the build that a new cluster of this version gets. Those of an extension are shown when a cluster uses it. */
export function advisoriesOf(engine: EngineEntry, version: string): string[] {
  const builds = (engine.builds ?? []).filter((b) => b.version === version);
  const build = engine.versions.includes(version)
    ? builds.findLast((b) => b.installed)
    : missingBuild(engine, version);
  const ofExtensions = Object.values(build?.extension_advisories ?? {}).flat();
  return (build?.advisories ?? []).filter((text) => !ofExtensions.includes(text));
}

/**
 * If the cluster's build has a replacement of the same version with newer libraries, returns the upgrade target `VERSION+BUILD_ID`.
 * `build` is the cluster's build, which may be several IDs joined by `+`.
 */
export function rebuildOf(
  engine: EngineEntry | undefined,
  version: string,
  build: string | null | undefined,
): string | undefined {
  const ids = build?.split('+') ?? [];
  const own = engine?.builds?.find((b) => ids.includes(b.id));
  const next = engine?.builds?.find((b) => b.id === own?.replaced_by);
  return next?.version === version ? `${version}+${next.id}` : undefined;
}
