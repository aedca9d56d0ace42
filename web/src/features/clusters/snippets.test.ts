import { expect, it } from 'vitest';
import { snippets } from './snippets';

const login = {
  user: 'orders_db',
  password: 'a/b@c',
  host: '127.64.0.4',
  port: 5432,
  database: 'orders_db',
};
const of = (engine: string, kind: string, more = {}) =>
  snippets(
    {
      name: engine,
      client_family:
        engine === 'mariadb'
          ? 'mysql'
          : ['valkey', 'keydb', 'dragonfly'].includes(engine)
            ? 'redis'
            : ['timescaledb', 'hydra'].includes(engine)
              ? 'postgres'
              : engine,
    },
    { ...login, ...more },
  ).find((s) => s.kind === kind)?.text;

it('escapes what a password may hold, and brackets IPv6', () => {
  expect(of('postgres', 'url')).toBe('postgresql://orders_db:a%2Fb%40c@127.64.0.4:5432/orders_db');
  expect(of('valkey', 'shell', { user: 'default', host: '::1', port: 6379 })).toBe(
    "redis-cli -u 'redis://default:a%2Fb%40c@[::1]:6379'",
  );
});

it('connects to MariaDB with its own scheme', () => {
  expect(of('mariadb', 'url', { user: 'app', database: 'app', port: 3306 })).toBe(
    'mysql://app:a%2Fb%40c@127.64.0.4:3306/app',
  );
  expect(of('mysql', 'shell')).toMatch(/^mysql --host=127.64.0.4 /);
});

it('connects to ClickHouse, Kafka and Keycloak', () => {
  expect(of('clickhouse', 'shell', { user: 'app', port: 8123 })).toBe(
    "curl 'http://app:a%2Fb%40c@127.64.0.4:8123/' --data-binary 'SELECT 1'",
  );
  expect(of('kafka', 'java', { user: 'app' })).toContain(
    'ScramLoginModule required username="app" password="a/b@c";',
  );
  expect(of('keycloak', 'discovery', { port: 8080 })).toBe(
    'http://127.64.0.4:8080/realms/master/.well-known/openid-configuration',
  );
});

it.each([
  'postgres',
  'redis',
  'mysql',
  'rabbitmq',
  'opensearch',
  'etcd',
  'clickhouse',
  'kafka',
  'keycloak',
])('leaves no snippet of %s in plain text', (family) => {
  for (const sharded of [false, true]) {
    for (const { label, text } of snippets({ name: family, client_family: family }, login, {
      sharded,
      tls: true,
    })) {
      if (label === 'Address') continue;
      expect(text, label).toMatch(/ca\.pem|(rediss|amqps|https):\/\/|\?ssl=/);
      expect(text, label).not.toMatch(/(redis|amqp|http):\/\/|PLAINTEXT/);
    }
  }
});

it('lets mysql2 compare a name with the certificate, which it cannot do for an address', () => {
  const node = (host: string) =>
    snippets({ name: 'mysql', client_family: 'mysql' }, { ...login, host }, { tls: true }).find(
      (s) => s.kind === 'node',
    )?.text;
  expect(node('db.example')).toContain('verifyIdentity: true');
  expect(node('10.0.0.5')).not.toContain('verifyIdentity');
});
