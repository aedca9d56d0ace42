import type { EngineEntry } from '~/api/schema';
import type { Credentials } from '~/api/schema';

/** How clients connect, in words they can paste. */
export type Kind = 'url' | 'shell' | 'python' | 'node' | 'go' | 'java' | 'env' | 'discovery';

export interface Snippet {
  kind: Kind;
  label: string;
  text: string;
}

type Login = Omit<Credentials, 'url'>;

/** What stands where the password would be while it is not shown. */
export const HIDDEN = '••••••••';

const enc = (text: string) => (text === HIDDEN ? HIDDEN : encodeURIComponent(text));

function sql({ user, password, host, port, database }: Login): Snippet[] {
  const db = database ?? user;
  const url = `postgresql://${enc(user)}:${enc(password)}@${bracketed(host)}:${port}/${enc(db)}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: 'psql', text: `psql '${url}'` },
    { kind: 'python', label: 'Python', text: `import psycopg\n\nwith psycopg.connect("${url}") as connection:\n    print(connection.execute("select 1").fetchone())` },
    { kind: 'node', label: 'Node', text: `import pg from 'pg';\n\nconst client = new pg.Client({ connectionString: '${url}' });\nawait client.connect();` },
    { kind: 'go', label: 'Go', text: `conn, err := pgx.Connect(ctx, "${url}")` },
    { kind: 'java', label: 'Java', text: `DriverManager.getConnection(\n    "jdbc:postgresql://${bracketed(host)}:${port}/${db}", "${user}", "${password}");` },
    { kind: 'env', label: '.env', text: `PGHOST=${host}\nPGPORT=${port}\nPGUSER=${user}\nPGPASSWORD=${password}\nPGDATABASE=${db}` },
  ];
}

function redis({ user, password, host, port }: Login): Snippet[] {
  const url = `redis://${enc(user)}:${enc(password)}@${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: 'redis-cli', text: `redis-cli -u '${url}'` },
    { kind: 'python', label: 'Python', text: `import redis\n\nclient = redis.from_url("${url}")\nprint(client.ping())` },
    { kind: 'node', label: 'Node', text: `import { createClient } from 'redis';\n\nconst client = createClient({ url: '${url}' });\nawait client.connect();` },
    { kind: 'go', label: 'Go', text: `options, err := redis.ParseURL("${url}")\nclient := redis.NewClient(options)` },
    { kind: 'java', label: 'Java', text: `JedisPooled client = new JedisPooled("${url}");` },
    { kind: 'env', label: '.env', text: `REDIS_URL=${url}` },
  ];
}

/** A client without cluster support gets errors for the keys of other shards. */
function redisCluster({ user, password, host, port }: Login): Snippet[] {
  const url = `redis://${enc(user)}:${enc(password)}@${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: 'redis-cli', text: `redis-cli -c -u '${url}'` },
    { kind: 'python', label: 'Python', text: `import redis\n\nclient = redis.RedisCluster.from_url("${url}")\nprint(client.ping())` },
    { kind: 'node', label: 'Node', text: `import { Cluster } from 'ioredis';\n\nconst client = new Cluster([{ host: '${host}', port: ${port} }], {\n  redisOptions: { username: '${user}', password: '${password}' },\n});` },
    { kind: 'go', label: 'Go', text: `options, err := redis.ParseClusterURL("${url}")\nclient := redis.NewClusterClient(options)` },
    { kind: 'java', label: 'Java', text: `JedisCluster client = new JedisCluster(Set.of(new HostAndPort("${host}", ${port})),\n    DefaultJedisClientConfig.builder().user("${user}").password("${password}").build());` },
    { kind: 'env', label: '.env', text: `REDIS_URL=${url}` },
  ];
}

/** MariaDB and MySQL: each has a client and a scheme of its name. */
function mysql({ user, password, host, port, database }: Login, engine: string): Snippet[] {
  const db = database ?? user;
  const url = `mysql://${enc(user)}:${enc(password)}@${bracketed(host)}:${port}/${enc(db)}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: engine, text: `${engine} --host=${host} --port=${port} --user=${user} --password='${password}' ${db}` },
    { kind: 'python', label: 'Python', text: `import pymysql\n\nconnection = pymysql.connect(host="${host}", port=${port}, user="${user}", password="${password}", database="${db}")` },
    { kind: 'node', label: 'Node', text: `import mysql from 'mysql2/promise';\n\nconst connection = await mysql.createConnection('${url}');` },
    { kind: 'go', label: 'Go', text: `db, err := sql.Open("mysql", "${user}:${password}@tcp(${bracketed(host)}:${port})/${db}")` },
    { kind: 'java', label: 'Java', text: `DriverManager.getConnection(\n    "jdbc:${engine}://${bracketed(host)}:${port}/${db}", "${user}", "${password}");` },
    { kind: 'env', label: '.env', text: `DATABASE_URL=${url}` },
  ];
}

function amqp({ user, password, host, port }: Login): Snippet[] {
  const url = `amqp://${enc(user)}:${enc(password)}@${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'python', label: 'Python', text: `import pika\n\nconnection = pika.BlockingConnection(pika.URLParameters("${url}"))` },
    { kind: 'node', label: 'Node', text: `import amqp from 'amqplib';\n\nconst connection = await amqp.connect('${url}');` },
    { kind: 'go', label: 'Go', text: `conn, err := amqp.Dial("${url}")` },
    { kind: 'java', label: 'Java', text: `ConnectionFactory factory = new ConnectionFactory();\nfactory.setUri("${url}");` },
    { kind: 'env', label: '.env', text: `AMQP_URL=${url}` },
  ];
}

/** Its clients take the login apart from the address. */
function etcd({ user, password, host, port }: Login): Snippet[] {
  const url = `http://${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: 'etcdctl', text: `etcdctl --endpoints=${url} --user='${user}:${password}' endpoint health` },
    { kind: 'go', label: 'Go', text: `client, err := clientv3.New(clientv3.Config{\n    Endpoints: []string{"${url}"}, Username: "${user}", Password: "${password}"})` },
    { kind: 'env', label: '.env', text: `ETCDCTL_ENDPOINTS=${url}\nETCDCTL_USER=${user}:${password}` },
  ];
}

function opensearch({ user, password, host, port }: Login): Snippet[] {
  const url = `http://${enc(user)}:${enc(password)}@${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: 'curl', text: `curl '${url}/_cat/indices?v'` },
    { kind: 'python', label: 'Python', text: `from opensearchpy import OpenSearch\n\nclient = OpenSearch("${url}")` },
    { kind: 'node', label: 'Node', text: `import { Client } from '@opensearch-project/opensearch';\n\nconst client = new Client({ node: '${url}' });` },
    { kind: 'env', label: '.env', text: `OPENSEARCH_URL=${url}` },
  ];
}

/** Its HTTP interface. */
function clickhouse({ user, password, host, port }: Login): Snippet[] {
  const url = `http://${enc(user)}:${enc(password)}@${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: 'curl', text: `curl '${url}/' --data-binary 'SELECT 1'` },
    { kind: 'python', label: 'Python', text: `import clickhouse_connect\n\nclient = clickhouse_connect.get_client(host="${bracketed(host)}", port=${port}, username="${user}", password="${password}")` },
    { kind: 'env', label: '.env', text: `CLICKHOUSE_URL=${url}` },
  ];
}

function kafka({ user, password, host, port }: Login): Snippet[] {
  const address = `${bracketed(host)}:${port}`;
  const tls = '# With TLS, the protocol is SASL_SSL.';
  const sasl = Object.entries({ 'security.protocol': 'SASL_PLAINTEXT', 'sasl.mechanism': 'SCRAM-SHA-512' });
  const all = [...sasl, ['sasl.username', user], ['sasl.password', password]];
  const jaas = `sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="${user}" password="${password}";`;
  return [
    { kind: 'url', label: 'Address', text: address },
    { kind: 'java', label: 'client.properties', text: [tls, `bootstrap.servers=${address}`, ...sasl.map(([k, v]) => `${k}=${v}`), jaas].join('\n') },
    { kind: 'shell', label: 'kcat', text: `# Needs librdkafka 2.6.1 or later.\nkcat -L -b '${address}' ${all.map(([k, v]) => `-X '${k}=${v}'`).join(' ')}` },
    { kind: 'python', label: 'Python', text: `from confluent_kafka import Producer\n\n${tls}\nproducer = Producer({\n    "bootstrap.servers": "${address}",\n${all.map(([k, v]) => `    "${k}": "${v}",\n`).join('')}})` },
  ];
}

function keycloak({ user, password, host, port }: Login): Snippet[] {
  const url = `http://${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'Admin console', text: `${url}/admin/` },
    { kind: 'discovery', label: 'OpenID discovery', text: `${url}/realms/master/.well-known/openid-configuration` },
    { kind: 'env', label: '.env', text: `KEYCLOAK_URL=${url}\nKEYCLOAK_USER=${user}\nKEYCLOAK_PASSWORD=${password}` },
  ];
}

const bracketed = (host: string) => (host.includes(':') ? `[${host}]` : host);

/** By the API's `client_family`. */
const families = new Map<string, (login: Login, engine: string) => Snippet[]>(Object.entries({ postgres: sql, rabbitmq: amqp, redis, mysql, opensearch, etcd, clickhouse, kafka, keycloak }));

export function snippets(engine: Pick<EngineEntry, 'name' | 'client_family'>, login: Login, sharded = false): Snippet[] {
  if (sharded && engine.client_family === 'redis') return redisCluster(login);
  return families.get(engine.client_family ?? '')?.(login, engine.name) ?? [{ kind: 'url', label: 'Address', text: `${bracketed(login.host)}:${login.port}` }];
}

/** The user and database before anybody has loaded the credentials. */
export function guessed(engine: Pick<EngineEntry, 'fixed_user'>, cluster: string, host: string, port: number): Login {
  const user = engine.fixed_user ?? cluster.replaceAll('-', '_');
  return { user, password: HIDDEN, host, port, database: user };
}
