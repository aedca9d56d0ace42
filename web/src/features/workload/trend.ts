import type { NodeTrend, TrendPoint } from '~/api/schema';

type Figure = (point: TrendPoint) => number | null;

export const callsPerMinute: Figure = ({ calls, since, until }) =>
  typeof calls === 'number'
    ? (calls * 60_000) / Math.max(1, Date.parse(until) - Date.parse(since))
    : null;

/** The mean duration of a call in seconds, or `null` for an interval without calls. */
export const meanTime: Figure = ({ calls, total_seconds: total }) =>
  calls && typeof total === 'number' ? total / calls : null;

/**
 * Returns the data of a chart: the times `t` in seconds, and the value of each node at each time. The intervals of the nodes differ, so
 * each interval is drawn as a step on a time axis that has the edges of all intervals.
 */
export function seriesOf(
  nodes: readonly NodeTrend[],
  figure: Figure,
): { t: number[]; series: Record<string, (number | null)[]> } {
  const lines = nodes.map(({ node, points }) => ({
    node,
    steps: points.map((point) => ({
      from: Date.parse(point.since),
      to: Date.parse(point.until),
      value: figure(point),
    })),
  }));
  // The millisecond after an interval belongs to the next one, or to a gap. The one after the very last interval is dropped below.
  const edges = lines.flatMap(({ steps }) =>
    steps.flatMap(({ from, to }) => [from + 1, to, to + 1]),
  );
  const times = [...new Set(edges)].toSorted((a, b) => a - b).slice(0, -1);
  const series = Object.fromEntries(
    lines.map(({ node, steps }) => [
      node,
      times.map((at) => steps.find(({ from, to }) => from < at && at <= to)?.value ?? null),
    ]),
  );
  return { t: times.map((at) => at / 1000), series };
}

/** The mean time of the first and of the last interval with calls. */
export function firstAndLast({ points }: NodeTrend): [number, number] | undefined {
  const means = points.flatMap((point) => meanTime(point) ?? []);
  const [first, last] = [means[0], means.at(-1)];
  return first === undefined || last === undefined ? undefined : [first, last];
}
