import classes from './Sparkline.module.css';

const [WIDTH, HEIGHT] = [240, 40];

/** Returns the SVG `points` of each piece of the line. An unknown value (`null`) leaves a gap, so that it does not look like a zero. */
export function pieces(values: readonly (number | null)[], top: number): string[] {
  const x = (n: number) => Math.round((n / Math.max(1, values.length - 1)) * WIDTH * 10) / 10;
  const y = (v: number) =>
    Math.round((HEIGHT - 1 - (Math.min(v, top) / top) * (HEIGHT - 2)) * 10) / 10;
  const all: string[][] = [[]];
  values.forEach((v, n) => {
    if (v === null) all.push([]);
    else all.at(-1)?.push(`${x(n)},${y(v)}`);
  });
  // A single point is repeated: a line of no length with round ends is drawn as a dot.
  return all
    .filter((p) => p.length > 0)
    .map((p) => (p.length === 1 ? `${p[0]} ${p[0]}` : p.join(' ')));
}

/** A line without axes, from zero to `top`; `name` says what it shows. */
export function Sparkline({
  values,
  top,
  name,
}: {
  values: readonly (number | null)[];
  top: number;
  name: string;
}) {
  return (
    <svg
      className={classes.line}
      viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
      preserveAspectRatio="none"
      role="img"
      aria-label={name}
    >
      <title>{name}</title>
      {pieces(values, top).map((points) => (
        <polyline key={points} points={points} />
      ))}
    </svg>
  );
}
