import type { NodeTrend, TrendPoint } from '~/api/schema';

type Figure = (point: TrendPoint) => number | null;

export const callsPerMinute: Figure = ({ calls, since, until }) =>
  typeof calls === 'number'
    ? (calls * 60_000) / Math.max(1, Date.parse(until) - Date.parse(since))
    : null;

/** In seconds. An interval without calls has none. */
export const meanTime: Figure = ({ calls, total_seconds: total }) =>
  calls && typeof total === 'number' ? total / calls : null;

/** Each node has intervals of its own, so they are drawn as steps on the times of all nodes. */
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
  // The moment after an interval belongs to the next one, or to a gap.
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
