import { useEffect, useRef, useState } from 'react';
import { useComputedColorScheme } from '@mantine/core';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import { LineMark } from './LineMark';
import { HEIGHT, plotKey, plotOptions, type Drawing, type Mark } from './plot';
import classes from './Chart.module.css';

type Values = Readonly<Record<string, readonly (number | null)[]>>;

interface Props extends Omit<Drawing, 'peaks'> {
  title: string;
  /** Unix seconds, and the values of each line by its label; unknown is `null`. */
  data: { t: readonly number[]; series: Values; peaks?: Values };
  marks?: readonly Mark[];
  /** Describes the chart for screen readers. */
  sentence: string;
}

/** Returns the data in uPlot's format: the times, the values of each line, and then the peaks of each line, if any. */
function aligned({ data, lines }: Props): uPlot.AlignedData {
  const drawn = (values: Values) =>
    lines.map((line) => values[line.label] ?? data.t.map(() => null));
  return [
    data.t,
    ...drawn(data.series),
    ...(data.peaks ? drawn(data.peaks) : []),
  ] as unknown as uPlot.AlignedData;
}

/** Whether the user has zoomed in, so that less than the whole period is visible. Half a second allows for rounding. */
function zoomed(u: uPlot): boolean {
  const times = u.data[0];
  const { min, max } = u.scales['x'] as { min?: number; max?: number };
  return (
    min !== undefined &&
    max !== undefined &&
    times.length > 1 &&
    max - min < (times.at(-1) as number) - (times[0] as number) - 0.5
  );
}

/** A line chart over time. Charts with the same `sync` share their cursor, and the values under the cursor replace the legend. */
export function Chart(props: Props) {
  const { title, lines, sentence, sync, max, limit } = props;
  const peaks = props.data.peaks !== undefined;
  const minor = props.marks?.find((mark) => mark.minor);
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  // The plot outlives renders, so its callbacks read the latest props through this ref.
  const latestProps = useRef(props);
  const [cursorText, setCursorText] = useState('');
  const scheme = useComputedColorScheme();
  // Changes whenever the plot has to be created anew for other lines or another scale.
  const shape = `${lines.map((l) => `${l.label} ${l.index}`).join()} ${max} ${limit}`;
  useEffect(() => {
    latestProps.current = props;
    const u = plot.current;
    if (!u) return;
    // New data resets the scales, unless the user has zoomed in.
    const isZoomed = zoomed(u);
    u.setData(aligned(props), !isZoomed);
    if (isZoomed) u.redraw();
  });
  useEffect(() => {
    const box = container.current;
    if (!box) return;
    const created = new uPlot(
      plotOptions(
        { ...latestProps.current, peaks },
        box.clientWidth || 300,
        setCursorText,
        () => latestProps.current.marks ?? [],
      ),
      aligned(latestProps.current),
      box,
    );
    plot.current = created;
    const watch = new ResizeObserver(() =>
      created.setSize({ width: box.clientWidth || 300, height: HEIGHT }),
    );
    watch.observe(box);
    return () => {
      watch.disconnect();
      created.destroy();
      plot.current = undefined;
    };
    // The plot is created anew only if its lines or colours change. The effect above passes new data.
  }, [shape, peaks, scheme, sync]);
  return (
    <figure className={classes.figure}>
      <figcaption className={classes.title}>
        {title}{' '}
        {limit === undefined ? null : (
          <span className={classes.limit}>Limit {props.format(limit)}</span>
        )}
      </figcaption>
      <div className={classes.read}>
        {cursorText || (
          <span className={classes.legend}>
            {lines.map((line) => (
              <span key={line.label} className={classes.entry}>
                <LineMark index={line.index} />
                {line.label}
              </span>
            ))}
            {minor ? <span>▼ {minor.label}</span> : null}
          </span>
        )}
      </div>
      {/* oxlint-disable-next-line jsx-a11y/no-noninteractive-element-interactions */}
      <div
        ref={container}
        role="img"
        aria-label={sentence}
        className={classes.plot}
        tabIndex={0}
        onKeyDown={(event) => {
          if (event.ctrlKey || event.metaKey || event.altKey) return;
          if (plot.current && plotKey(plot.current, event.key, event.shiftKey))
            event.preventDefault();
        }}
      />
    </figure>
  );
}
