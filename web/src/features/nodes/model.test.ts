import { expect, it } from 'vitest';
import type { Node } from '~/api/schema';
import { edge, promotionHint } from './model';

const node = (name: string, more: Partial<Node> = {}): Node =>
  ({ name, role: 'replica', host: 'a', status: 'running', lag_bytes: 0, ...more }) as Node;

it('warns of the old primary’s host unless the promotion is a planned one', () => {
  expect(promotionHint(undefined, 'would_lose_data')).toMatch(/not replicated/);
  expect(promotionHint('promote', undefined)).toMatch(/not replicated/);
  expect(promotionHint(undefined, 'primary_unreachable')).toMatch(/machine is off/);
  expect(promotionHint('force_promote', 'would_lose_data')).toMatch(/machine is off/);
});

it('draws no line as good that nobody knows of', () => {
  expect(edge(node('x'))).toBe('streaming');
  expect(edge(node('x', { role: 'primary', lag_bytes: null }))).toBe('streaming');
  expect(edge(node('x', { lag_bytes: null }))).toBe('no_news');
  expect(edge(node('x', { status: 'unknown' }))).toBe('no_news');
  expect(edge(node('x', { status: 'seeding', lag_bytes: null }))).toBe('catching_up');
  expect(edge(node('x', { status: 'lagging' }))).toBe('catching_up');
});
