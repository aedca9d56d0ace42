import { expect, it } from 'vitest';
import type { Parameter } from '~/api/schema';
import { changed, customParameter, fault, grouped, matches, rangeOf } from './model';

const parameter = (kind: Parameter['kind'], name = 'p', value = '100'): Parameter => ({
  name,
  kind,
  default: value,
  needs_restart: true,
  description: '',
});
const number = parameter({ type: 'integer', min: 10, max: 10_000 });
const after = parameter({ type: 'integer', min: -1, max: 60_000, unit: 'ms' });
const size = parameter({ type: 'size', min: 65_536, max: 68_719_476_736 });
const text = parameter({ type: 'text' });
const NO_TEXT =
  'Must have at most 500 characters, without quotes, backticks, \\, $ or control characters.';

it('names the range', () => {
  expect(rangeOf(number)).toBe('10 – 10000');
  expect(rangeOf(size)).toBe('64kB – 64GB, e.g. 64MB');
  expect(rangeOf(parameter({ type: 'duration', min: 30_000, max: 86_400_000 }))).toBe(
    '30 s – 24 h, e.g. 5min',
  );
});

it.each([
  [number, '200', undefined],
  [number, '5', 'Must be between 10 and 10000.'],
  [number, '12.5', 'Must be between 10 and 10000.'],
  [number, 'many', 'Must be between 10 and 10000.'],
  [size, '8 GiB', undefined],
  [size, '65536', 'Add a unit: B, kB, MB or GB.'],
  [size, '0', undefined],
  [parameter({ type: 'duration', min: 0, max: 60_000 }), '30', 'Add a unit: ms, s, min or h.'],
  [after, '500ms', undefined],
  [after, '-1', undefined],
  [after, '-2', 'Must be between -1 and 60000 ms.'],
  [parameter({ type: 'one_of', values: ['on', 'local'] }), 'off', 'Must be one of on, local.'],
  [text, 'https://login.example.com/a b', undefined],
  [text, '', undefined],
  [text, 'a'.repeat(500), undefined],
  ...['a'.repeat(501), "a'", 'a"', 'a`', 'a\\', '$a', 'a\n'].map(
    (value): [Parameter, string, string] => [text, value, NO_TEXT],
  ),
])('holds %o to its kind', (p, value, said) => expect(fault(p, value)).toBe(said));

it('tells a change from what is the same, and what goes back', () => {
  const all = [number, { ...size, name: 'q', default: '4MB' }];
  expect(
    changed(all, { q: '8MB' }, { p: '100', q: null }).map((c) => [
      c.parameter.name,
      c.from,
      c.to,
      c.reset,
    ]),
  ).toEqual([['q', '8MB', '4MB', true]]);
});

it('takes SQL modes and time zones, and no mode at all', () => {
  expect(
    ['ANSI,NO_ZERO_DATE', 'Europe/Berlin', '+02:00', ''].map((value) => fault(text, value)),
  ).toEqual([undefined, undefined, undefined, undefined]);
  expect(changed([text], {}, { p: '' })).toMatchObject([{ to: '', reset: false }]);
});

it('puts every parameter into one group, and finds it by any words', () => {
  const all = [
    'log_connections',
    'work_mem',
    'sql_mode',
    'max_connections',
    'wal_buffers',
    'a_new_one',
  ].map((name) => parameter({ type: 'text' }, name));
  expect(grouped(all).map((g) => `${g.title}: ${g.parameters.map((p) => p.name).join()}`)).toEqual([
    'Connections and timeouts: max_connections',
    'Memory: work_mem',
    'Queries: sql_mode',
    'Durability and replication: wal_buffers',
    'Logging and monitoring: log_connections',
    'Other: a_new_one',
  ]);
  expect(all.filter((p) => matches(p, ' Logging conn')).map((p) => p.name)).toEqual([
    'log_connections',
  ]);
});

it('counts an empty parameter of the application as a change', () => {
  const custom = [' App.Tenant ', 'work_mem', 'app.'].flatMap(
    (name) => customParameter(name) ?? [],
  );
  expect(custom.map((p) => p.name)).toEqual(['app.tenant']);
  expect(changed(custom, {}, { 'app.tenant': '' })).toHaveLength(1);
  expect(changed(custom, {}, { 'app.tenant': null })).toHaveLength(0);
  expect(changed(custom, { 'app.tenant': '' }, { 'app.tenant': null })).toHaveLength(1);
});
