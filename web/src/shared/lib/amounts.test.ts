import { expect, it } from 'vitest';
import {
  bytesOf,
  gigabytesOf,
  megabytesPerSecondOf,
  minutesOf,
  percentOf,
  secondsOf,
} from './amounts';

it('reads an amount in the unit of its field', () => {
  expect(['4', '4Gi', '512 MB', '1.5g', '1TiB', '20.'].map(gigabytesOf)).toEqual([
    4, 4, 0.5, 1.5, 1024, 20,
  ]);
  expect(['20', '20 MB/s', '500kB/s', '1MiB/s'].map(megabytesPerSecondOf)).toEqual([
    20, 20, 0.5, 1.048576,
  ]);
  expect(['12', '500ms', '5 min', '2h'].map(secondsOf)).toEqual([12, 0.5, 300, 7200]);
  expect([
    minutesOf('2h'),
    minutesOf('120s'),
    bytesOf('16MB'),
    bytesOf('5 B'),
    percentOf('80 %'),
  ]).toEqual([120, 2, 16 * 2 ** 20, 5, 80]);
});

it.each(['', '1,5GB', '1Gbit', '20Mb/s', '-1', '1e3', 'much'])(
  'does not guess what %o means',
  (text) => {
    expect([gigabytesOf(text), megabytesPerSecondOf(text), secondsOf(text)]).toEqual([
      text,
      text,
      text,
    ]);
  },
);

it('reads durations of several parts, capitals, fractions and grouped digits', () => {
  expect(['1h 30m', '1m30s', '5 Min', '1.1h', '3 600'].map(secondsOf)).toEqual([
    5400, 90, 300, 3960, 3600,
  ]);
  expect([secondsOf('1 hr'), secondsOf('1w'), megabytesPerSecondOf('20M')]).toEqual([
    3600,
    604_800,
    '20M',
  ]);
  expect(bytesOf('16 777 216')).toBe(2 ** 24);
  for (const text of ['5M', '1h 30', '1 30']) expect(secondsOf(text)).toBe(text);
});
