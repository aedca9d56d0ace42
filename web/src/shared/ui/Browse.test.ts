import { expect, it } from 'vitest';
import { aboutRows } from './Browse';

it('counts one row in the singular', () => {
  expect([0, 1, 1200].map(aboutRows)).toEqual(['about 0 rows', 'about 1 row', 'about 1,200 rows']);
});
