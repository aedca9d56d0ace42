import { expect, it } from 'vitest';
import { selection } from './model';

it('quotes names and values, and sends nothing if nothing is selected', () => {
  const conditions = [
    { column: 'a "b', operator: '=', value: "it's and" },
    { column: 'and', operator: 'is null', value: 'left over' },
  ];
  expect(selection(conditions, { by: 'x, y', down: true })).toEqual({
    filter: `"a ""b" = 'it''s and' and "and" is null`,
    sort: '"x, y" desc',
  });
  expect(selection([])).toEqual({});
});
