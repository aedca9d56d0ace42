import { expect, it } from 'vitest';
import { shortQuery } from './shortQuery';

const columns = Array.from({ length: 12 }, (_, n) => `"invoice"."column_${n}"`).join(', ');

it('leaves a short query as it is', () => {
  expect(shortQuery('SELECT id,\n  total FROM orders')).toBe('SELECT id,\n  total FROM orders');
});

it.each([
  [
    `SELECT ${columns}\n  FROM "invoice" WHERE UPPER("reference") = UPPER($1)`,
    'SELECT … FROM "invoice" WHERE UPPER("reference") = UPPER($1)',
  ],
  [
    `select extract(year from day), a is distinct from b, 'from', "from", ${columns} from invoice`,
    'select … from invoice',
  ],
  [
    `/* from a view */ SELECT count(*) FROM (SELECT ${columns} FROM invoice WHERE paid) t`,
    'SELECT count(*) FROM (SELECT … FROM invoice WHERE paid) t',
  ],
  [`UPDATE invoice SET (${columns}) = ($1) WHERE id = $2`, 'UPDATE invoice SET … WHERE id = $2'],
])('leaves out the columns (%#)', (query, short) => {
  expect(shortQuery(query)).toBe(short);
});

it('keeps the conditions after many joins', () => {
  expect(
    shortQuery(`SELECT * FROM invoice ${'JOIN customer USING (id) '.repeat(20)}WHERE paid`),
  ).toMatch(/^SELECT \* FROM invoice JOIN .{100,140}… WHERE paid$/);
});

it('cuts any other text', () => {
  expect(shortQuery(`SELECT ') ${'x'.repeat(2000)}`)).toHaveLength(241);
});
