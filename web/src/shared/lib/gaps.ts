/**
 * Returns the periods in which no line of a chart has a value. `t` has the time of each point, in seconds. A gap runs from the last point
 * with a value to the next one, or to the end of the chart. The time before the first value is no gap.
 */
export function gapsOf(
  t: ArrayLike<number>,
  lines: readonly ArrayLike<number | null | undefined>[],
): { from: number; to: number }[] {
  const known = Array.from(t, (_, i) =>
    lines.some((line) => line[i] !== null && line[i] !== undefined),
  );
  const out: { from: number; to: number }[] = [];
  let last = known.indexOf(true);
  if (last < 0) return [];
  for (let i = last + 1; i < t.length; i += 1) {
    if (!known[i]) continue;
    if (i - last > 1) out.push({ from: t[last] as number, to: t[i] as number });
    last = i;
  }
  // Up to three empty points at the end are no gap, because they may not be measured yet.
  if (t.length - 1 - last > 3) out.push({ from: t[last] as number, to: t[t.length - 1] as number });
  return out;
}

/** Returns the indexes of the values that have no value on either side. No line reaches them, so the chart draws them as dots. */
export function alone(values: ArrayLike<number | null | undefined>): number[] {
  const known = (i: number) => values[i] !== null && values[i] !== undefined;
  return Array.from(values, (_, i) => i).filter((i) => known(i) && !known(i - 1) && !known(i + 1));
}
