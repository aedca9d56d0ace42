import type { ChangeHost, Host, HostCapacity } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import { lookOf, type Tone } from '~/shared/lib/statuses';

/** "host-a · eu-west", for a host that is known by its name. */
export function placeText(hosts: readonly Host[], name: string): string {
  const region = hosts.find((h) => h.name === name)?.region;
  return region ? `${name} · ${region}` : name;
}

/** Returns the tone for a host's status reason. A reason always reports a problem, so it is at least a warning. */
export function reasonTone(h: Host): Tone {
  const { tone } = lookOf('host', h.status);
  return tone === 'bad' || tone === 'unknown' ? tone : 'warn';
}

export interface Use {
  percent: number;
  /** "3 GB of 8 GB used". */
  text: string;
}

/** Returns the share of `total` that is used, or `undefined` without a measurement. Sizes have the same units as in size plans. */
function used(part: number | null | undefined, total: number): Use | undefined {
  if (part === null || part === undefined || total <= 0) return undefined;
  return {
    percent: Math.min(100, (part / total) * 100),
    text: `${engineBytes(part)} of ${engineBytes(total)} used`,
  };
}

export const memoryUse = (c: HostCapacity): Use | undefined =>
  used(c.memory_used_bytes, c.memory_bytes);

export const diskUse = (c: HostCapacity): Use | undefined =>
  used(Math.max(0, c.disk_total_bytes - c.disk_free_bytes), c.disk_total_bytes);

/** Returns the hosts to choose from for a node. Its `current` host and hosts that take no nodes are disabled. The server checks again. */
export function hostOptions(
  hosts: readonly Host[],
  current?: string,
): { value: string; label: string; disabled: boolean }[] {
  return hosts.map((h) => {
    const why =
      h.name === current
        ? 'current host'
        : h.status === 'unreachable'
          ? 'unreachable'
          : h.drained
            ? 'drained'
            : undefined;
    return {
      value: h.name,
      label: `${placeText(hosts, h.name)}${why ? ` (${why})` : ''}`,
      disabled: why !== undefined,
    };
  });
}

/** Returns why the host cannot be drained, or `undefined`. */
export function drainBlocked(h: Host, hosts: readonly Host[]): string | undefined {
  if (hosts.length < 2) return 'This is the only host.';
  return h.drained && h.node_count === 0 ? 'The host is already drained.' : undefined;
}

/** Whether the host is unreachable and still has nodes, so that removing it gives up their data. */
export const mayBeGone = (h: Host): boolean => h.status === 'unreachable' && h.node_count > 0;

export function removeBlocked(h: Host): string | undefined {
  if (h.first) return 'This host runs Mainstay itself.';
  return h.node_count > 0 && !mayBeGone(h)
    ? 'Drain the host first: it still has nodes.'
    : undefined;
}

export const labelLines = (labels: Host['labels']): string[] =>
  Object.entries(labels).map(([key, value]) => `${key}=${value}`);

export interface Draft {
  name: string;
  region: string;
  /** One `key=value` a line. */
  labels: string;
}

export const draftOf = (h: Host): Draft => ({
  name: h.name,
  region: h.region ?? '',
  labels: labelLines(h.labels).join('\n'),
});

/** Reads one `key=value` from each line. Keys become lower case. An invalid line gives a `fault` and no labels. */
export function parseLabels(text: string): { labels: Host['labels']; fault?: string } {
  const found = new Map<string, string>();
  for (const line of text.split('\n').filter((l) => l.trim() !== '')) {
    const at = line.indexOf('=');
    const key = line.slice(0, Math.max(at, 0)).trim().toLowerCase();
    if (!key) return { labels: {}, fault: `Write “${line.trim()}” as key=value.` };
    if (found.has(key)) return { labels: {}, fault: `The key “${key}” is used twice.` };
    found.set(key, line.slice(at + 1).trim());
  }
  return { labels: Object.fromEntries(found) };
}

/** Returns only the edited fields, so that another administrator's change of the other fields is not overwritten. */
export function changeOf(before: Draft, now: Draft): ChangeHost {
  return {
    ...(now.name === before.name ? {} : { name: now.name.trim() }),
    ...(now.region === before.region ? {} : { region: now.region.trim() }),
    ...(now.labels === before.labels ? {} : { labels: parseLabels(now.labels).labels }),
  };
}
