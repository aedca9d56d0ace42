import type { Node } from '~/api/schema';
import { receiver } from '~/shared/lib/nodes';

export const BOX = { w: 208, h: 60, gap: 32 };
/** A host's frame around its nodes; its name stands in the foot. */
export const FRAME = { pad: 8, foot: 28 };
const ROW = BOX.h + 88;
const COLUMN = BOX.w + BOX.gap;

export interface Placed {
  node: Node;
  x: number;
  y: number;
}

export interface Frame {
  host: string;
  x: number;
  y: number;
  width: number;
  height: number;
}

/** The node that receives writes on top, the others below, side by side by host; on a phone one below the other. */
export function layout(
  nodes: readonly Node[],
  small: boolean,
): { placed: Placed[]; frames: Frame[]; width: number; height: number } {
  const first = receiver(nodes);
  const hosts = [...new Set([...(first ? [first] : []), ...nodes].map((n) => n.host))];
  const [left, top] = small ? [24, 72] : [176, 24];
  const below: Placed[] = [];
  let [column, row] = [0, first ? 1 : 0];
  for (const host of hosts) {
    const there = nodes.filter((n) => n.host === host && n !== first);
    const columns = small ? 1 : Math.min(there.length, 4);
    for (const [i, node] of there.entries())
      below.push({
        node,
        x: left + (column + (i % columns)) * COLUMN,
        y: top + (row + Math.floor(i / columns)) * ROW,
      });
    if (small) row += there.length;
    else column += columns;
  }
  // Above the others of its host, so that one frame holds them; alone on its host, above all.
  const own = below.filter((p) => p.node.host === first?.host);
  const x = (left + Math.max(left, ...(own.length > 0 ? own : below).map((p) => p.x))) / 2;
  const placed = first ? [{ node: first, x, y: top }, ...below] : below;
  const frames = hosts.map((host) =>
    frameOf(
      host,
      placed.filter((p) => p.node.host === host),
    ),
  );
  return {
    placed,
    frames,
    width: Math.max(0, ...frames.map((f) => f.x + f.width)) + 16,
    height: Math.max(0, ...frames.map((f) => f.y + f.height)) + 16,
  };
}

function frameOf(host: string, there: readonly Placed[]): Frame {
  const [xs, ys] = [there.map((p) => p.x), there.map((p) => p.y)];
  const [x, y] = [Math.min(...xs) - FRAME.pad, Math.min(...ys) - FRAME.pad];
  return {
    host,
    x,
    y,
    width: Math.max(...xs) + BOX.w + FRAME.pad - x,
    height: Math.max(...ys) + BOX.h + FRAME.foot - y,
  };
}
