import { expect, it } from 'vitest';
import { daysOf } from './days';

it.each([
  ['14', 14],
  ['14 days', 14],
  [' 1 day ', 1],
  ['2w', 14],
  ['2 Weeks', 14],
  ['1y', 365],
  ['48h', 2],
  ['1w 2d', 9],
  ['36h', '36h'],
  ['', ''],
  ['soon', 'soon'],
  ['-3', '-3'],
  ['1.5', '1.5'],
  ['3 constructor', '3 constructor'],
])('reads %o as %o', (typed, read) => expect(daysOf(typed)).toBe(read));
