import { expect, it } from 'vitest';
import {
  awaitsCutover,
  defaultChoices,
  empty,
  extent,
  faults,
  impact,
  optionsFor,
  partsOf,
  pasted,
  requestOf,
  resultOf,
  sorted,
  sourceHints,
  secretsOf,
} from './model';

const draft = {
  ...empty,
  host: ' db.example.com ',
  database: 'shop',
  user: 'app',
  password: ' p ',
};

it.each([
  ['postgres://db/shop?sslmode=disable', 'off'],
  ['postgres://db/shop?sslmode=prefer', 'verify'],
  ['postgres://db/shop?sslmode=verify-full', 'verify'],

  ['mysql://db/shop?ssl-mode=DISABLED', 'off'],
  ['postgres://db/shop', undefined],
])('reads the encryption of %s', (url, tls) => {
  expect(pasted(url)?.tls).toBe(tls);
});

it('stores no field that may have a password', () => {
  expect(secretsOf(draft)).toEqual(['password', 'trusted']);
  expect(secretsOf({ ...draft, host: 'postgres://app:p', options: 'password=p' })).toEqual([
    'password',
    'trusted',
    'host',
    'options',
  ]);
});

it('takes a whole address where a host is asked for', () => {
  expect(pasted('postgresql://app%40x:p%25w@db.example.com:5433/shop?sslmode=require')).toEqual({
    host: 'db.example.com',
    port: '5433',
    database: 'shop',
    user: 'app@x',
    tls: 'verify',
    password: 'p%w',
  });
  expect(pasted('postgresql://[::1]/shop')).toEqual({ host: '::1', database: 'shop' });
  expect(pasted('db.example.com')).toBeUndefined();
});

it('asks for what is missing', () => {
  expect(Object.keys(faults(empty))).toEqual(['host', 'database', 'user']);
  expect(faults({ ...draft, port: '0' })).toEqual({ port: 'Enter a number from 1 to 65535.' });
  expect(faults(draft)).toEqual({});
  expect(Object.keys(faults(empty, false))).toEqual(['host']);
  expect(Object.keys(faults(empty, false, sourceHints.rabbitmq))).toEqual(['host', 'user']);
});

it('sends a password as it was typed, and nothing for what is empty', () => {
  expect(requestOf('new', draft)).toEqual({
    cluster: 'new',
    trust_source: false,
    source: {
      host: 'db.example.com',
      port: null,
      database: 'shop',
      user: 'app',
      password: ' p ',
      tls: 'verify',
      ca: null,
      options: {},
    },
  });
});

it('preselects roles only where the engine supports them', () => {
  const both = { supports_roles: true, supports_databases: true };
  expect(optionsFor(defaultChoices, both)).toEqual({ with_roles: true });
  expect(optionsFor({ withRoles: false, into: ' crm ' }, both)).toEqual({ into: 'crm' });
  expect(
    optionsFor(
      { withRoles: true, into: 'crm' },
      { supports_roles: false, supports_databases: false },
    ),
  ).toEqual({});
});

it('cuts a dump into parts that give its bytes again', async () => {
  const parts = async (file: Blob) => {
    const all = [];
    for await (const part of partsOf(file, 10_000)) all.push(part);
    return all;
  };
  const bytes = Uint8Array.from({ length: 20_000 }, (_, n) => n % 256);
  const cut = await parts(new Blob([bytes]));
  expect(cut.map((p) => p.offset)).toEqual([0, 10_000]);
  expect(Uint8Array.from(cut.map((p) => atob(p.data)).join(''), (c) => c.charCodeAt(0))).toEqual(
    bytes,
  );
  expect(await parts(new Blob([]))).toEqual([{ offset: 0, data: '' }]);
});

it('shows first what is in the way', () => {
  const check = (result: 'ok' | 'warning' | 'stop') => ({
    name: result,
    result,
    detail: '',
    fix: null,
  });
  expect(sorted([check('ok'), check('warning'), check('stop')]).map((c) => c.name)).toEqual([
    'stop',
    'warning',
    'ok',
  ]);
});

it('knows when writes stop, and when a cutover is due', () => {
  expect(impact({ method: 'live', cluster: 'new' })).toContain('keep writing');
  expect(impact({ method: 'once', cluster: 'new' })).toContain('read-only');
  expect(awaitsCutover({ cutover: { is_offered: true } })).toBe(true);
  expect(awaitsCutover({ cutover: { is_offered: false } })).toBe(false);
});

it('reads what a migration has to say at its end', () => {
  expect(resultOf({ output: { tables: 2, rows: 0 } }).arrived).toBe('Tables: 2. Rows: 0.');
  expect(resultOf({ output: null })).toEqual({ notes: [], allow: undefined, paused: undefined });
  expect(
    resultOf({ output: { notes: ['a'], to_allow_writes: 'ALTER', paused_seconds: 2 } }),
  ).toEqual({ notes: ['a'], allow: 'ALTER', paused: 2 });
});

it('takes port, encryption and options from the URL of an engine that has schemes', () => {
  const profile = {
    takes_options: true,
    schemes: [
      { name: 'http', port: 80, encrypted: false },
      { name: 'https', port: 443, encrypted: true },
    ],
  };
  expect(pasted('https://old.example.com/?a=b', profile)).toEqual({
    host: 'old.example.com',
    port: '443',
    tls: 'verify',
    options: 'a=b',
  });
  expect(pasted('http://old.example.com:9200', profile)).toEqual({
    host: 'old.example.com',
    port: '9200',
    tls: 'off',
  });
  expect(requestOf('new', { ...draft, options: 'a=b+c&d=e%26f' }).source?.options).toEqual({
    a: 'b+c',
    d: 'e&f',
  });
  expect(Object.keys(faults({ ...draft, options: 'a=1&a=2' }))).toEqual(['options']);
});

it('uses the words of the engine, and calls no source read-only that is not', () => {
  const nouns = { tables: 'topics', rows: 'messages' };
  expect(extent({ tables: 2, bytes: 0, nouns })).toBe('Topics: 2.');
  expect(
    resultOf({ output: { tables: 2, rows: 30, nouns, source_effect: 'emptied' } }),
  ).toMatchObject({
    arrived: 'Topics: 2. Messages: 30.',
    source: 'The messages that have arrived in the cluster are no longer at the source.',
  });
  expect(
    resultOf({ output: { tables: 3, rows: 3, nouns: { tables: 'keys', rows: 'keys' } } }).arrived,
  ).toBe('Keys: 3.');
  expect(impact({ method: 'once', cluster: 'new', source_effect: 'unchanged' })).not.toContain(
    'read-only',
  );
  expect(impact({ method: 'once', cluster: 'new', source_effect: 'emptied' })).toContain('emptied');
});

it('reads a pasted password with a bare per cent sign', () => {
  expect(pasted('postgres://app:50%off@db.example/shop')).toMatchObject({
    user: 'app',
    password: '50%off',
    database: 'shop',
  });
});
