import { expect, it } from 'vitest';
import { appended, type Found } from './model';

const found = (texts: string, matches: number, cursor = ''): Found => ({
  entries: [...texts].map((text) => ({ text, severity: 'info', slow: false })),
  matches,
  cursor,
});

it('follows a log within its limit', () => {
  expect(appended(found('abc', 10), found('de', 2, 'next'), 4)).toEqual(found('bcde', 12, 'next'));
  expect(appended(found('abc', 3), found('', 0, 'next'), 4)).toEqual(found('abc', 3, 'next'));
});

it('never joins entries across a gap', () => {
  expect(appended(found('ab', 2), found('z', 24), 4)).toEqual(found('z', 26));
});
