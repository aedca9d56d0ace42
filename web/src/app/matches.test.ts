import { expect, it } from 'vitest';
import { matches } from './matches';

it.each([
  ['backup', 'Back up shop now…', true],
  ['back up', 'Go to backups', true],
  ['SHOP backup ', 'Back up shop now…', true],
  ['allowlist', 'allow-list', true],
  ['restart shop-2', 'Restart shop-2…', true],
  ['restart shop-2', 'Restart shop-12…', false],
  ['pshop', 'Back up shop now…', false],
  ['', 'Sign out', true],
])('"%s" in "%s": %s', (query, label, expected) => {
  expect(matches(query, [label])).toBe(expected);
});
