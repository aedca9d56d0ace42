import type { Curves, NodeCurves } from '~/api/schema';

/** Values over time, on one axis: unknown is `null`, which is drawn as a gap and never as a zero. */
export interface Series {
  /** Seconds since 1970. */
  t: readonly number[];
  series: Readonly<Record<string, readonly (number | null)[]>>;
  /** The highest value within each step. Present if the steps are so long that `series` holds averages. */
  peaks?: Series['series'];
}

/** How one metric is drawn. */
export interface Metric {
  name: string;
  title: string;
  format: (n: number) => string;
  /** A fixed top of the y axis, such as 100 for percentages. */
  max?: number;
  /** The lowest top of the y axis, so that tiny values do not fill the chart. */
  least?: number;
  /** The metric exists only for replicas, such as the replication lag. */
  replicas?: true;
  /** Not every engine or host measures it. */
  optional?: true;
}

/** One metric of some nodes, by the nodes' names. */
export function seriesOf(curves: Curves, metric: string, nodes: readonly NodeCurves[]): Series {
  const none = curves.times.map(() => null);
  const byNode = (values: (n: NodeCurves) => readonly (number | null)[] | undefined) =>
    Object.fromEntries(nodes.map((n) => [n.name, values(n) ?? none]));
  const peaks = nodes.some((n) => n.maxima?.[metric])
    ? { peaks: byNode((n) => n.maxima?.[metric]) }
    : {};
  return { t: curves.times, series: byNode((n) => n.series[metric]), ...peaks };
}

/** How many seconds a value counts as current: 30, or one step if steps are longer. */
const maxAgeSeconds = (curves: Curves): number => Math.max(30, curves.step_seconds);

/** Returns the newest value that is still current, or `null`. It looks back because a step that has just begun has no value yet. */
export function latest(
  curves: Curves,
  node: NodeCurves | undefined,
  metric: string,
): number | null {
  const values = node?.series[metric] ?? [];
  const end = curves.times.at(-1) ?? 0;
  for (
    let i = values.length - 1;
    i >= 0 && end - (curves.times[i] ?? 0) <= maxAgeSeconds(curves);
    i -= 1
  ) {
    const value = values[i];
    if (value !== null && value !== undefined) return value;
  }
  return null;
}

/**
 * Returns `undefined` if the node has a current value. Otherwise `since` is the time of its last value in Unix seconds, and is absent if
 * the node has no value in the whole period.
 */
export function silentSince(curves: Curves, node: NodeCurves): { since?: number } | undefined {
  const known = (i: number) =>
    Object.values(node.series).some((values) => values[i] !== null && values[i] !== undefined);
  let last = curves.times.length - 1;
  while (last >= 0 && !known(last)) last -= 1;
  if (last < 0) return {};
  const since = curves.times[last] ?? 0;
  return (curves.times.at(-1) ?? 0) - since > maxAgeSeconds(curves) ? { since } : undefined;
}

export interface Summary {
  now: number | null;
  highest: number | null;
  at?: number;
}

/** Returns the current and the highest value of a node's metric, and the time `at` which it was highest. */
export function summary(curves: Curves, node: NodeCurves, metric: string): Summary {
  let highest: number | null = null;
  let at: number | undefined;
  (node.maxima?.[metric] ?? node.series[metric] ?? []).forEach((v, i) => {
    if (v !== null && (highest === null || v > highest)) [highest, at] = [v, curves.times[i]];
  });
  return { now: latest(curves, node, metric), highest, at };
}

/** Says when the first disk will be full, such as "61 days until full". Returns `undefined` if no disk is filling up. */
export function toFull(nodes: readonly NodeCurves[]): string | undefined {
  const days = nodes
    .map((n) => n.days_to_full)
    .filter((d): d is number => d !== null && d !== undefined);
  if (days.length === 0) return undefined;
  const least = Math.min(...days);
  return least < 1
    ? 'less than a day until full'
    : `${Math.floor(least)} ${Math.floor(least) === 1 ? 'day' : 'days'} until full`;
}

/** Describes a chart for screen readers. */
export function sentence(m: Metric, curves: Curves, nodes: readonly NodeCurves[]): string {
  const perNode = nodes.map((node) => {
    const s = summary(curves, node, m.name);
    const of = (n: number | null) => (n === null ? 'unknown' : m.format(n));
    return `${node.name} now ${of(s.now)}, highest ${of(s.highest)}`;
  });
  return `${m.title} of ${nodes.length} ${nodes.length === 1 ? 'node' : 'nodes'}: ${perNode.join('; ')}.`;
}
