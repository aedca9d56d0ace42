import { expect, it } from 'vitest';
import type { Node } from '~/api/schema';
import { BOX, layout, type Frame, type Placed } from './layout';

/** A letter is a node on that host; a capital is the primary. */
const nodes = (hosts: string) =>
  [...hosts].map(
    (h, i) =>
      ({
        name: `x-${i}`,
        host: h.toLowerCase(),
        role: h === h.toLowerCase() ? 'replica' : 'primary',
      }) as Node,
  );

const touches = (f: Frame, p: Placed) =>
  p.x < f.x + f.width && f.x < p.x + BOX.w && p.y < f.y + f.height && f.y < p.y + BOX.h;

it.each(['A', 'Aaa', 'Abc', 'Aba', 'abAcb', 'bA', 'Aaaaaaab', 'Abbbbbbc', 'aba'])(
  'frames each node of %s with its own host alone',
  (hosts) => {
    for (const small of [false, true]) {
      const { placed, frames } = layout(nodes(hosts), small);
      expect(new Set(placed.map((p) => `${p.x} ${p.y}`)).size).toBe(hosts.length);
      for (const p of placed)
        expect(frames.filter((f) => touches(f, p)).map((f) => f.host)).toEqual([p.node.host]);
    }
  },
);
