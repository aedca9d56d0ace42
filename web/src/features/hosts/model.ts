import type { ChangeHost, Host, HostCapacity } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import { lookOf, type Tone } from '~/shared/lib/statuses';

/** "host-a · eu-west", for a host that is known by its name. */
export function placeText(hosts: readonly Host[], name: string): string {
  const region = hosts.find((h) => h.name === name)?.region;
  return region ? `${name} · ${region}` : name;
}

/** A host that answers can still have something wrong: its reason is never shown as good. */
export function reasonTone(h: Host): Tone {
  const { tone } = lookOf('host', h.status);
  return tone === 'bad' || tone === 'unknown' ? tone : 'warn';
}

export interface Use {
  percent: number;
  /** "3 GB of 8 GB used". */
  text: string;
}

/** Counted as plans count it. */
function used(part: number | null | undefined, total: number): Use | undefined {
  if (part === null || part === undefined || total <= 0) return undefined;
  return { percent: Math.min(100, (part / total) * 100), text: `${engineBytes(part)} of ${engineBytes(total)} used` };
}

export const memoryUse = (c: HostCapacity): Use | undefined => used(c.memory_used_bytes, c.memory_bytes);

export const diskUse = (c: HostCapacity): Use | undefined => used(Math.max(0, c.disk_total_bytes - c.disk_free_bytes), c.disk_total_bytes);

/** Hosts to choose from for a node, which may be on `current` now. The server has the last word. */
export function hostOptions(hosts: readonly Host[], current?: string): { value: string; label: string; disabled: boolean }[] {
  return hosts.map((h) => {
    const why = h.name === current ? 'current host' : h.status === 'unreachable' ? 'unreachable' : h.drained ? 'drained' : undefined;
    return { value: h.name, label: `${placeText(hosts, h.name)}${why ? ` (${why})` : ''}`, disabled: why !== undefined };
  });
}

export function drainBlocked(h: Host, hosts: readonly Host[]): string | undefined {
  if (hosts.length < 2) return 'This is the only host.';
  return h.drained && h.node_count === 0 ? 'The host is already drained.' : undefined;
}

/** Whether removing it means giving up the data of its nodes. */
export const mayBeGone = (h: Host): boolean => h.status === 'unreachable' && h.node_count > 0;

export function removeBlocked(h: Host): string | undefined {
  if (h.first) return 'This host runs Mainstay itself.';
  return h.node_count > 0 && !mayBeGone(h) ? 'Drain the host first: it still has nodes.' : undefined;
}

export const labelLines = (labels: Host['labels']): string[] => Object.entries(labels).map(([key, value]) => `${key}=${value}`);

export interface Draft {
  name: string;
  region: string;
  /** One `key=value` a line. */
  labels: string;
}

export const draftOf = (h: Host): Draft => ({ name: h.name, region: h.region ?? '', labels: labelLines(h.labels).join('\n') });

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

/** Only what was edited, so that another administrator's change of the rest stays. */
export function changeOf(before: Draft, now: Draft): ChangeHost {
  return {
    ...(now.name === before.name ? {} : { name: now.name.trim() }),
    ...(now.region === before.region ? {} : { region: now.region.trim() }),
    ...(now.labels === before.labels ? {} : { labels: parseLabels(now.labels).labels }),
  };
}
