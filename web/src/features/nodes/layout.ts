import type { Node } from '~/api/schema';
import { receiver } from '~/shared/lib/nodes';

export const BOX = { w: 208, h: 60, gap: 32 };
/** The frame around the nodes of a host, in px. `foot` is the space below the nodes, which shows the host's name. */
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

/**
 * Computes the positions of the nodes and of their hosts' frames in the topology diagram. The node that receives writes is on top. The
 * others are below it, grouped by host: side by side, or in one column on a `small` screen.
 */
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
  // The top node is centered above the other nodes of its host, so that one frame holds them. If it is alone on its host, it is centered
  // above all nodes.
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
