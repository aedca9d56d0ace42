import { expect, it } from 'vitest';
import type { EngineEntry } from '~/api/schema';
import {
  categoriesOf,
  categoryTitle,
  found,
  modesText,
  versionChoice,
  versionText,
} from './catalogue';

const engine = (title: string, category: string, purpose: string, available = true) =>
  ({ name: title.toLowerCase(), title, category, purpose, available }) as unknown as EngineEntry;

const engines = [
  engine('Redis', 'caches', 'Data in memory: caches and queues.', false),
  engine('Valkey', 'caches', 'Open-source successor of Redis.'),
  { ...engine('PostgreSQL', 'databases', 'Relational database with SQL.'), name: 'postgres' },
];

it.each([
  [{}, 'PostgreSQL Valkey Redis'],
  [{ category: 'caches' }, 'Valkey Redis'],
  [{ q: 'redis' }, 'Valkey Redis'],
  [{ q: '  SQL relational ' }, 'PostgreSQL'],
  [{ q: 'databases' }, 'PostgreSQL'],
  [{ q: 'redis', category: 'databases' }, ''],
  [{ category: 'messaging' }, ''],
])('%o finds "%s"', (search, titles) => {
  expect(
    found(engines, search)
      .map((e) => e.title)
      .join(' '),
  ).toBe(titles);
});

it('puts experimental engines last, even after what is not installed', () => {
  const all = [
    { ...engine('ClickHouse', 'analytics', ''), experimental: 'Not tested.' },
    engine('etcd', 'infrastructure', ''),
    ...engines,
  ];
  expect(
    found(all, {})
      .map((e) => e.title)
      .join(' '),
  ).toBe('PostgreSQL Valkey etcd Redis ClickHouse');
});

it('says whose version TimescaleDB has', () => {
  expect(
    versionText({ ...engine('TimescaleDB', 'analytics', ''), versions: ['17.5'] }, '17.5'),
  ).toBe('PostgreSQL 17.5');
});

it('marks the installed versions among the choices', () => {
  const valkey = { ...engine('Valkey', 'caches', ''), versions: ['8.1.4'] };
  expect(['8.1.4', '9.1.0'].map((version) => versionChoice(valkey, version))).toEqual([
    '8.1.4 (installed)',
    '9.1.0',
  ]);
});

it('offers the categories that have anything, in one order', () => {
  expect(categoriesOf(engines)).toEqual(['databases', 'caches']);
  expect(categoriesOf([engine('New', 'robots', ''), ...engines])).toEqual([
    'databases',
    'caches',
    'robots',
  ]);
  expect([categoryTitle('identity'), categoryTitle('robots'), categoryTitle('toString')]).toEqual([
    'Identity',
    'robots',
    'toString',
  ]);
});

it('says the modes in words', () => {
  const text = (modes: string[], ...capabilities: string[]) =>
    modesText({ modes, capabilities } as EngineEntry);
  expect(text(['single', 'primary-replica'])).toBe('Single node or primary with replicas');
  expect(text(['single', 'primary-replica'], 'shards')).toBe(
    'Single node, primary with replicas or sharded',
  );
  expect(text(['single', 'multi-primary'])).toBe('Single node or multi-primary');
  expect(text(['single', 'multi-primary'], 'quorum')).toBe('Single node or cluster');
  expect(text(['single'])).toBe('Single node');
});
