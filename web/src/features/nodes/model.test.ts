import { expect, it } from 'vitest';
import type { Cluster, Node } from '~/api/schema';
import { edge, promoteBlocked, promotionHint, removeBlocked } from './model';

const node = (name: string, more: Partial<Node> = {}): Node =>
  ({ name, role: 'replica', host: 'a', status: 'running', lag_bytes: 0, ...more }) as Node;
const cluster = (...nodes: Node[]): Cluster => ({ nodes }) as Cluster;

it('warns of the old primary’s host unless the promotion is a planned one', () => {
  expect(promotionHint(undefined, 'would_lose_data')).toMatch(/not replicated/);
  expect(promotionHint('promote', undefined)).toMatch(/not replicated/);
  expect(promotionHint(undefined, 'primary_unreachable')).toMatch(/machine is off/);
  expect(promotionHint('force_promote', 'would_lose_data')).toMatch(/machine is off/);
});

it('keeps the primary and the last node', () => {
  const primary = node('x-1', { role: 'primary' });
  expect(removeBlocked(cluster(primary), primary)).toMatch(/only node/);
  expect(removeBlocked(cluster(primary, node('x-2')), primary)).toMatch(/Promote another/);
  expect(removeBlocked(cluster(primary, node('x-2')), node('x-2'))).toBeUndefined();
});

it('promotes none of several primaries, and removes each', () => {
  const [one, two] = [
    node('x-1', { role: 'primary' }),
    node('x-2', { role: 'primary', lag_bytes: null }),
  ];
  const several = { ...cluster(one, two), mode: 'multi-primary' } as Cluster;
  expect(promoteBlocked(several, two)).toMatch(/accept writes/);
  expect(removeBlocked(several, one)).toBeUndefined();
  expect(edge(two)).toBe('streaming');
  expect(
    [one, node('x-3'), node('x-4', { status: 'stopped' })].map((n) =>
      promoteBlocked(cluster(one, two), n),
    ),
  ).toEqual(['This node is already the primary.', undefined, 'The node’s status is “stopped”.']);
});

it('keeps the primary of each shard', () => {
  const nodes = [
    node('x-1', { role: 'primary', shard: 1 }),
    node('x-2', { shard: 1, host: 'b' }),
    node('x-3', { role: 'primary', shard: 2 }),
  ];
  const sharded = { ...cluster(...nodes), mode: 'sharded' } as Cluster;
  expect(nodes.map((n) => removeBlocked(sharded, n))).toEqual([
    expect.stringMatching(/^Promote a replica of shard 1/),
    undefined,
    expect.stringMatching(/only node of shard 2/),
  ]);
});

it('draws no line as good that nobody knows of', () => {
  expect(edge(node('x'))).toBe('streaming');
  expect(edge(node('x', { lag_bytes: null }))).toBe('no_news');
  expect(edge(node('x', { status: 'unknown' }))).toBe('no_news');
  expect(edge(node('x', { status: 'seeding', lag_bytes: null }))).toBe('catching_up');
  expect(edge(node('x', { status: 'lagging' }))).toBe('catching_up');
});
