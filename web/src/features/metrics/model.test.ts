import { expect, it } from 'vitest';
import type { Curves, NodeCurves } from '~/api/schema';
import { metrics } from './charts';
import { latest, sentence, seriesOf, silentSince, summary, toFull } from './model';

const node = (
  name: string,
  series: NodeCurves['series'],
  more: Partial<NodeCurves> = {},
): NodeCurves => ({ id: name, name, role: 'replica', series, ...more });
const curves = (times: number[], ...nodes: NodeCurves[]): Curves => ({
  step_seconds: 15,
  times,
  nodes,
});
const a = node('a', { cpu_percent: [10, null, 30, null] });
const b = node('b', { cpu_percent: [5, null, null, null] });
const all = curves([0, 15, 30, 45], a, b);
const cpu = metrics.find((m) => m.name === 'cpu_percent')!;

it('puts the nodes on one axis; what is not known is null, and never a zero', () => {
  expect(seriesOf(all, 'cpu_percent', all.nodes)).toEqual({
    t: [0, 15, 30, 45],
    series: { a: [10, null, 30, null], b: [5, null, null, null] },
  });
  expect(seriesOf(all, 'lag_bytes', [a]).series).toEqual({ a: [null, null, null, null] });
});

it('has the highest value of each step beside its average, where that is known', () => {
  const day: Curves = {
    ...curves(
      [0, 300, 600],
      node('a', { cpu_percent: [10, null, 20] }, { maxima: { cpu_percent: [90, null, 30] } }),
    ),
    step_seconds: 300,
  };
  expect(seriesOf(day, 'cpu_percent', day.nodes)).toEqual({
    t: [0, 300, 600],
    series: { a: [10, null, 20] },
    peaks: { a: [90, null, 30] },
  });
  expect(summary(day, day.nodes[0]!, 'cpu_percent')).toEqual({ now: 20, highest: 90, at: 0 });
  expect(silentSince({ ...day, times: [0, 300, 600, 900] }, day.nodes[0]!)).toBeUndefined();
});

it('takes the newest value while it is young', () => {
  expect([
    latest(all, a, 'cpu_percent'),
    latest(all, b, 'cpu_percent'),
    latest(all, undefined, 'cpu_percent'),
    latest(all, a, 'connections'),
  ]).toEqual([30, null, null, null]);
});

it('says since when a node is silent', () => {
  expect(silentSince(all, a)).toBeUndefined();
  expect(silentSince(all, b)).toEqual({ since: 0 });
  expect(silentSince(all, node('c', {}))).toEqual({});
});

it('tells the highest, and all of it in a sentence', () => {
  expect(summary(all, a, 'cpu_percent')).toEqual({ now: 30, highest: 30, at: 30 });
  expect(summary(all, b, 'cpu_percent')).toEqual({ now: null, highest: 5, at: 0 });
  expect(sentence(cpu, all, all.nodes)).toBe(
    'Share of the host’s CPUs of 2 nodes: a now 30 %, highest 30 %; b now unknown, highest 5 %.',
  );
});

it('says when the first disk is full', () => {
  expect(toFull([a])).toBeUndefined();
  expect(toFull([node('x', {}, { days_to_full: 61.7 }), node('y', {}, { days_to_full: 90 })])).toBe(
    '61 days until full',
  );
  expect([
    toFull([node('x', {}, { days_to_full: 1.2 })]),
    toFull([node('x', {}, { days_to_full: 0.4 })]),
  ]).toEqual(['1 day until full', 'less than a day until full']);
});
