import { expect, it } from 'vitest';
import type { TrendPoint } from '~/api/schema';
import { callsPerMinute, firstAndLast, meanTime, seriesOf } from './trend';

const at = (minute: number) => new Date(minute * 60_000).toISOString();
const point = (
  from: number,
  to: number,
  calls: number | null,
  total_seconds: number | null,
): TrendPoint => ({ since: at(from), until: at(to), calls, total_seconds });

const primary = {
  node: 'shop-1',
  points: [
    point(0, 5, 10, 20),
    point(5, 10, null, null),
    point(10, 15, 0, 0),
    point(20, 25, 50, 5),
  ],
};

it('draws neither an unknown interval nor a gap as zero', () => {
  expect(seriesOf([primary], callsPerMinute).series['shop-1']).toEqual([
    2,
    2,
    null,
    null,
    0,
    0,
    null,
    10,
    10,
  ]);
  expect(seriesOf([primary], meanTime).series['shop-1']).toEqual([
    2,
    2,
    null,
    null,
    null,
    null,
    null,
    0.1,
    0.1,
  ]);
});

it('puts the intervals of two nodes on one axis', () => {
  const { t, series } = seriesOf(
    [
      { node: 'a', points: [point(0, 2, 2, 1)] },
      { node: 'b', points: [point(1, 3, 8, 1)] },
    ],
    callsPerMinute,
  );
  expect(t).toEqual([0.001, 60.001, 120, 120.001, 180]);
  expect(series).toEqual({ a: [1, 1, 1, null, null], b: [null, 4, 4, 4, 4] });
});

it('compares only intervals with calls', () => {
  expect(firstAndLast(primary)).toEqual([2, 0.1]);
  expect(firstAndLast({ node: 'shop-2', points: [point(0, 5, 0, 0)] })).toBeUndefined();
});
