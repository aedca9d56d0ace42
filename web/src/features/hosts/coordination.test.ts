import { expect, it } from 'vitest';
import { coordinationTone, memberLook } from './coordination';

const tone = (available: boolean, ...all: (boolean | null)[]) =>
  coordinationTone({ available, members: all.map((answers) => ({ host: 'a', answers })) });

it('shows etcd as good only if it is available and all members answer', () => {
  expect(tone(true, true, true, true)).toBe('good');
  expect(tone(true, true, true, false)).toBe('warn');
  expect(tone(false, false, false, false)).toBe('bad');
  expect(tone(true, true, null, null)).toBe('unknown');
  // While it is rebuilt.
  expect(tone(false, true, true, true)).toBe('warn');
  expect(tone(false)).toBe('idle');
});

it('tells a member that does not answer from one that was not checked', () => {
  expect(
    [true, false, null, undefined].map((answers) => memberLook({ host: 'a', answers }).tone),
  ).toEqual(['good', 'bad', 'unknown', 'unknown']);
});
