import uPlot from 'uplot';
import { alone, gapsOf } from '~/shared/lib/gaps';
import { DASH } from './LineMark';
import { engineBytes } from '~/shared/lib/bytes';

/** Steps of an axis that are round in units of 1024. */
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, n) => 2 ** n);

export interface Line {
  label: string;
  /** The node's number, which selects one of the four colours and dash patterns. */
  index: number;
}

/** An event on the time axis. */
export interface Mark {
  /** Unix seconds. */
  at: number;
  label: string;
  /** A small triangle above the plot instead of a labelled line. */
  minor?: boolean;
}

export interface Drawing {
  lines: readonly Line[];
  format: (value: number) => string;
  /** A fixed top, for percents. */
  max?: number;
  /** The caption names the limit. It is drawn as a line once the values reach 2 % of it. */
  limit?: number;
  /** The lowest top of the y axis, so that tiny values do not fill the chart. */
  least?: number;
  /** Charts with the same key share their cursor. */
  sync: string;
  /** The data has a second series for each line, with its highest values. The area between the two is shaded. */
  peaks?: boolean;
}

export const HEIGHT = 180;

const colour = (name: string) =>
  getComputedStyle(document.documentElement).getPropertyValue(`--ms-${name}`).trim();

const clock = (seconds: number, exact: boolean) =>
  new Date(seconds * 1000).toLocaleTimeString(
    'en-GB',
    exact ? {} : { hour: '2-digit', minute: '2-digit' },
  );

const day = (seconds: number) =>
  new Date(seconds * 1000).toLocaleDateString('en-GB', { day: 'numeric', month: 'short' });

const DAY = 86_400;

/** Labels a tick of the time axis, whose ticks are `step` seconds apart. Midnight and daily ticks get the date. */
const tick = (seconds: number, step: number) =>
  step >= DAY || clock(seconds, true) === '00:00:00' ? day(seconds) : clock(seconds, step < 60);

/** Formats a time, with its date if the data spans more than half a day. Otherwise `exact` adds the seconds. */
function moment(u: uPlot, seconds: number, exact: boolean): string {
  const t = u.data[0];
  const long = (t.at(-1) ?? 0) - (t[0] ?? 0) > DAY / 2;
  return long ? `${day(seconds)}, ${clock(seconds, false)}` : clock(seconds, exact);
}

/** Hatches the periods without data, and labels them with their times if there is room. */
function hatch(u: uPlot) {
  const [t, ...lines] = u.data;
  const { ctx, bbox } = u;
  const ratio = devicePixelRatio;
  for (const gap of gapsOf(t, lines)) {
    const from = Math.max(bbox.left, u.valToPos(gap.from, 'x', true));
    const to = Math.min(bbox.left + bbox.width, u.valToPos(gap.to, 'x', true));
    if (to <= from) continue;
    ctx.save();
    ctx.beginPath();
    ctx.rect(from, bbox.top, to - from, bbox.height);
    ctx.clip();
    ctx.strokeStyle = colour('line');
    ctx.lineWidth = ratio;
    for (let x = from - bbox.height; x < to; x += 8 * ratio) {
      ctx.moveTo(x, bbox.top + bbox.height);
      ctx.lineTo(x + bbox.height, bbox.top);
    }
    ctx.stroke();
    const text = `no data ${moment(u, gap.from, false)}–${moment(u, gap.to, false)}`;
    ctx.font = `${12 * ratio}px system-ui`;
    if (ctx.measureText(text).width + 8 * ratio < to - from) {
      ctx.fillStyle = colour('dim');
      ctx.textAlign = 'center';
      ctx.fillText(text, (from + to) / 2, bbox.top + 16 * ratio);
    }
    ctx.restore();
  }
}

/**
 * Returns the x position of a mark, in canvas pixels if `canvas` is set and in CSS pixels otherwise. A value stands for the step that
 * begins with it, so an event of the last step is drawn at the edge.
 */
function markPosition(u: uPlot, mark: Mark, canvas = false): number {
  const t = u.data[0];
  return u.valToPos(Math.min(Math.max(mark.at, t[0] ?? 0), t.at(-1) ?? 0), 'x', canvas);
}

/** The triangle points down at (x, y). */
function drawTriangle(ctx: CanvasRenderingContext2D, x: number, y: number, halfWidth: number) {
  ctx.beginPath();
  ctx.moveTo(x, y);
  ctx.lineTo(x - halfWidth, y - 2 * halfWidth);
  ctx.lineTo(x + halfWidth, y - 2 * halfWidth);
  ctx.fill();
}

/** Draws the events as triangles or as labelled dashed lines. A label that would overlap the one before is left out. */
function drawMarks(u: uPlot, marks: readonly Mark[]) {
  const { ctx, bbox } = u;
  const ratio = devicePixelRatio;
  const [right, bottom] = [bbox.left + bbox.width, bbox.top + bbox.height];
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = colour('dim');
  ctx.font = `${11 * ratio}px system-ui`;
  ctx.textAlign = 'left';
  ctx.textBaseline = 'top';
  let nextLabelLeft = bbox.left;
  for (const mark of marks) {
    const x = markPosition(u, mark, true);
    if (x < bbox.left - 1 || x > right + 1) continue;
    if (mark.minor) {
      drawTriangle(ctx, x, bbox.top - 2 * ratio, 4 * ratio);
      continue;
    }
    ctx.lineWidth = ratio;
    ctx.setLineDash([4 * ratio, 3 * ratio]);
    ctx.beginPath();
    ctx.moveTo(x, bottom);
    ctx.lineTo(x, bbox.top);
    ctx.stroke();
    const [gap, width] = [3 * ratio, ctx.measureText(mark.label).width];
    const left = x + gap + width > right ? x - gap - width : x + gap;
    if (left < nextLabelLeft) continue;
    ctx.fillText(mark.label, left, bbox.top);
    nextLabelLeft = left + width + gap;
  }
  ctx.restore();
}

function drawLimit(u: uPlot, limit: number, label: string) {
  const { ctx, bbox } = u;
  const ratio = devicePixelRatio;
  const y = u.valToPos(limit, 'y', true);
  if (y < bbox.top) return;
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = colour('bad-text-ink');
  ctx.lineWidth = ratio;
  ctx.setLineDash([6 * ratio, 4 * ratio]);
  ctx.beginPath();
  ctx.moveTo(bbox.left, y);
  ctx.lineTo(bbox.left + bbox.width, y);
  ctx.stroke();
  ctx.font = `${11 * ratio}px system-ui`;
  ctx.textAlign = 'left';
  ctx.textBaseline = 'bottom';
  ctx.fillText(label, bbox.left + 3 * ratio, y - 2 * ratio);
  ctx.restore();
}

/** Raises the top of the y axis to the limit, unless the values are below 2 % of it, which would flatten their lines. */
const withLimit = (top: number, limit = 0) => (top * 50 >= limit ? Math.max(top, limit) : top);

const seriesColour = (line: Line) => colour(`series-${(line.index % 4) + 1}`);

/** Draws a dot for a value between two gaps, which would otherwise be invisible. */
const isolatedPoints: uPlot.Series.Points = {
  show: false,
  size: 4,
  filter: (u, series) => alone(u.data[series] ?? []),
};

/**
 * Builds the options of a uPlot chart. `onCursor` gets the values under the cursor as a line of text, or an empty text when the cursor
 * leaves. In the plot's data, series 0 is the time; then come the lines, and then their peaks.
 */
export function plotOptions(
  { lines, format, max, limit, least = 1, sync, peaks }: Drawing,
  width: number,
  onCursor: (text: string) => void,
  marks: () => readonly Mark[],
): uPlot.Options {
  const axis = {
    stroke: colour('dim'),
    grid: { stroke: colour('line'), width: 1 },
    ticks: { stroke: colour('control'), size: 4 },
    font: '12px system-ui',
  };
  return {
    width,
    height: HEIGHT,
    legend: { show: false },
    cursor: { sync: { key: sync }, drag: { x: true, y: false }, points: { size: 6 } },
    scales: {
      y: { range: (_, __, top) => [0, max ?? withLimit(Math.max(top ?? 0, least), limit) * 1.1] },
    },
    axes: [
      {
        ...axis,
        space: 80,
        values: (_, ticks, __, ___, step) => ticks.map((t) => tick(t, step)),
        size: 28,
      },
      {
        ...axis,
        space: 36,
        size: 80,
        ...(format === engineBytes && { incrs: POWERS_OF_TWO }),
        values: (_, ticks) => ticks.map((t) => format(t)),
      },
    ],
    series: [
      {},
      ...lines.map((line): uPlot.Series => {
        const n = line.index % 4;
        return {
          label: line.label,
          stroke: seriesColour(line),
          width: 1.75,
          dash: DASH[n],
          spanGaps: false,
          points: isolatedPoints,
        };
      }),
      ...(peaks ? lines : []).map((line): uPlot.Series => ({
        label: `${line.label}, highest`,
        stroke: 'transparent',
        spanGaps: false,
        points: { show: false },
      })),
    ],
    bands: (peaks ? lines : []).map((line, n) => ({
      series: [lines.length + n + 1, n + 1],
      fill: `${seriesColour(line)}33`,
    })),
    hooks: {
      drawClear: [hatch],
      draw: [
        (u) => drawMarks(u, marks()),
        (u) => (limit === undefined ? undefined : drawLimit(u, limit, 'Limit')),
      ],
      setCursor: [
        (u) => {
          const i = u.cursor.idx;
          if (i === null || i === undefined) return onCursor('');
          const time = u.data[0][i];
          const values = lines.map((line, n) => {
            const shown = (v: number | null | undefined) =>
              v === null || v === undefined ? '–' : format(v);
            const highest = peaks ? `, highest ${shown(u.data[lines.length + n + 1]?.[i])}` : '';
            return `${line.label} ${shown(u.data[n + 1]?.[i])}${highest}`;
          });
          // The labels of the marks within 5 px of the cursor.
          const near = new Set(
            marks().flatMap((mark) =>
              Math.abs(markPosition(u, mark) - (u.cursor.left ?? -99)) < 5 ? mark.label : [],
            ),
          );
          onCursor(`${moment(u, time ?? 0, true)}  ${[...near, ...values].join('   ')}`);
        },
      ],
    },
  };
}

/**
 * Handles a key in a chart, and returns whether it did. The arrows move the cursor. With Shift, Right zooms in and Left zooms out; `0`
 * resets the zoom.
 */
export function plotKey(u: uPlot, key: string, shift: boolean): boolean {
  const times = u.data[0];
  const { min, max } = u.scales['x'] as { min?: number; max?: number };
  if (times.length < 2 || min === undefined || max === undefined) return false;
  if (key === '0') {
    u.setScale('x', { min: times[0] as number, max: times.at(-1) as number });
    return true;
  }
  if (key !== 'ArrowLeft' && key !== 'ArrowRight') return false;
  const at = u.cursor.idx ?? times.length - 1;
  if (shift) {
    const span = (max - min) * (key === 'ArrowRight' ? 0.5 : 2);
    const middle = times[at] as number;
    const from = Math.max(times[0] as number, middle - span / 2);
    u.setScale('x', {
      min: from,
      max: Math.min(times.at(-1) as number, Math.max(from + 1, middle + span / 2)),
    });
    return true;
  }
  const next = Math.min(times.length - 1, Math.max(0, at + (key === 'ArrowRight' ? 1 : -1)));
  u.setCursor({ left: u.valToPos(times[next] as number, 'x'), top: u.over.clientHeight / 2 });
  return true;
}
