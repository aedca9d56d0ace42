import type { EngineEntry } from '~/api/schema';
import type { Credentials } from '~/api/schema';

/** The kinds of connection snippets: texts that a user pastes into a client or a program to connect to a cluster. */
export type Kind = 'url' | 'shell' | 'python' | 'node' | 'go' | 'java' | 'env' | 'discovery';

export interface Snippet {
  kind: Kind;
  label: string;
  text: string;
}

type Login = Omit<Credentials, 'url'>;

/**
 * Builds the snippets for the engines that share a client protocol. With `tls`, clients verify the server by the CA certificate in the file
 * `ca.pem`.
 */
type Family = (login: Login, tls: boolean, engine: string) => Snippet[];

/** The placeholder for a password that is not shown. */
export const HIDDEN = '••••••••';

/** Encodes a part of a URL. The password placeholder stays readable. */
const enc = (text: string) => (text === HIDDEN ? HIDDEN : encodeURIComponent(text));
const when = (condition: boolean, text: string) => (condition ? text : '');
/** Puts an IPv6 address in brackets, as URLs need it. */
const bracketed = (host: string) => (host.includes(':') ? `[${host}]` : host);
const isAddress = (host: string) => host.includes(':') || /^[\d.]+$/.test(host);
const authority = ({ user, password, host, port }: Login) =>
  `${enc(user)}:${enc(password)}@${bracketed(host)}:${port}`;

const NODE_IMPORT = "import { readFileSync } from 'node:fs';\n";
const NODE_CA = "ca: readFileSync('ca.pem')";
const GO_ROOTS =
  'pem, err := os.ReadFile("ca.pem")\nroots := x509.NewCertPool()\nroots.AppendCertsFromPEM(pem)\n';
const KEYTOOL =
  '// keytool -importcert -noprompt -file ca.pem -keystore ca.p12 -storepass changeit\n';
const JAVA_TRUST = `${KEYTOOL}// java -Djavax.net.ssl.trustStore=ca.p12 -Djavax.net.ssl.trustStorePassword=changeit\n`;

const postgres: Family = (login, tls) => {
  const { user, password, host, port } = login;
  const db = login.database ?? user;
  const options = when(tls, '?sslmode=verify-full&sslrootcert=ca.pem');
  const url = `postgresql://${authority(login)}/${enc(db)}${options}`;
  const env = `PGHOST=${host}\nPGPORT=${port}\nPGUSER=${user}\nPGPASSWORD=${password}\nPGDATABASE=${db}${when(tls, '\nPGSSLMODE=verify-full\nPGSSLROOTCERT=ca.pem')}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'shell', label: 'psql', text: `psql '${url}'` },
    {
      kind: 'python',
      label: 'Python',
      text: `import psycopg\n\nwith psycopg.connect("${url}") as connection:\n    print(connection.execute("select 1").fetchone())`,
    },
    {
      kind: 'node',
      label: 'Node',
      text: `import pg from 'pg';\n\nconst client = new pg.Client({ connectionString: '${url}' });\nawait client.connect();`,
    },
    { kind: 'go', label: 'Go', text: `conn, err := pgx.Connect(ctx, "${url}")` },
    {
      kind: 'java',
      label: 'Java',
      text: `DriverManager.getConnection(\n    "jdbc:postgresql://${bracketed(host)}:${port}/${db}${options}", "${user}", "${password}");`,
    },
    // A shell would end the line at an unquoted &.
    { kind: 'env', label: '.env', text: `DATABASE_URL=${tls ? `"${url}"` : url}\n${env}` },
  ];
};

const redisUrl = (login: Login, tls: boolean) =>
  `${tls ? 'rediss' : 'redis'}://${authority(login)}`;
const REDIS_PY_TLS = ', ssl_ca_certs="ca.pem", ssl_check_hostname=True';

const redis: Family = (login, tls) => {
  const url = redisUrl(login, tls);
  return [
    { kind: 'url', label: 'URL', text: url },
    {
      kind: 'shell',
      label: 'redis-cli',
      text: `redis-cli ${when(tls, '--cacert ca.pem ')}-u '${url}'`,
    },
    {
      kind: 'python',
      label: 'Python',
      text: `import redis\n\nclient = redis.from_url("${url}"${when(tls, REDIS_PY_TLS)})\nprint(client.ping())`,
    },
    {
      kind: 'node',
      label: 'Node',
      text: `${when(tls, NODE_IMPORT)}import { createClient } from 'redis';\n\nconst client = createClient({ url: '${url}'${when(tls, `, socket: { tls: true, ${NODE_CA} }`)} });\nawait client.connect();`,
    },
    {
      kind: 'go',
      label: 'Go',
      text: `${when(tls, GO_ROOTS)}options, err := redis.ParseURL("${url}")\n${when(tls, 'options.TLSConfig.RootCAs = roots\n')}client := redis.NewClient(options)`,
    },
    {
      kind: 'java',
      label: 'Java',
      text: `${when(tls, JAVA_TRUST)}JedisPooled client = new JedisPooled("${url}");`,
    },
    { kind: 'env', label: '.env', text: `REDIS_URL=${url}` },
  ];
};

/** Sharded Redis needs cluster clients: any other client gets errors for the keys of other shards. */
const redisCluster: Family = (login, tls) => {
  const { user, password, host, port } = login;
  const url = redisUrl(login, tls);
  return [
    { kind: 'url', label: 'URL', text: url },
    {
      kind: 'shell',
      label: 'redis-cli',
      text: `redis-cli -c ${when(tls, '--cacert ca.pem ')}-u '${url}'`,
    },
    {
      kind: 'python',
      label: 'Python',
      text: `import redis\n\nclient = redis.RedisCluster.from_url("${url}"${when(tls, REDIS_PY_TLS)})\nprint(client.ping())`,
    },
    {
      kind: 'node',
      label: 'Node',
      text: `${when(tls, NODE_IMPORT)}import { Cluster } from 'ioredis';\n\nconst client = new Cluster([{ host: '${host}', port: ${port} }], {\n  redisOptions: { username: '${user}', password: '${password}'${when(tls, `, tls: { ${NODE_CA} }`)} },\n});`,
    },
    {
      kind: 'go',
      label: 'Go',
      text: `${when(tls, GO_ROOTS)}options, err := redis.ParseClusterURL("${url}")\n${when(tls, 'options.TLSConfig = &tls.Config{RootCAs: roots}\n')}client := redis.NewClusterClient(options)`,
    },
    {
      kind: 'java',
      label: 'Java',
      text: `${when(tls, JAVA_TRUST)}JedisCluster client = new JedisCluster(Set.of(new HostAndPort("${host}", ${port})),\n    DefaultJedisClientConfig.builder().user("${user}").password("${password}")${when(tls, '.ssl(true)')}.build());`,
    },
    { kind: 'env', label: '.env', text: `REDIS_URL=${url}` },
  ];
};

/** MariaDB and MySQL. The engine's name is also the name of its shell client and of its JDBC scheme. */
const mysql: Family = (login, tls, engine) => {
  const { user, password, host, port } = login;
  const db = login.database ?? user;
  const address = `${bracketed(host)}:${port}`;
  const plain = `mysql://${authority(login)}/${enc(db)}`;
  // The TLS URL contains the CA certificate. The server sends it with the password; until then a placeholder is shown.
  const url = tls ? (login.tls_url ?? `${plain}?ssl=${HIDDEN}`) : plain;
  const isMariaDb = engine === 'mariadb';
  const shellTlsOption = isMariaDb ? '--ssl-verify-server-cert' : '--ssl-mode=VERIFY_IDENTITY';
  const jdbc = isMariaDb
    ? '?sslMode=verify-full&serverSslCert=ca.pem'
    : '?sslMode=VERIFY_IDENTITY&trustCertificateKeyStoreUrl=file:ca.p12&trustCertificateKeyStorePassword=changeit';
  // mysql2 cannot compare an IP address with the certificate: it would look for the name localhost.
  const nodeOptions = tls
    ? `{\n  uri: '${plain}',\n  ssl: { ${NODE_CA}${when(!isAddress(host), ', verifyIdentity: true')} },\n}`
    : `'${plain}'`;
  return [
    { kind: 'url', label: 'URL', text: url },
    {
      kind: 'shell',
      label: engine,
      text: `${engine} --host=${host} --port=${port} --user=${user} --password='${password}' ${when(tls, `--ssl-ca=ca.pem ${shellTlsOption} `)}${db}`,
    },
    {
      kind: 'python',
      label: 'Python',
      text: `import pymysql\n\nconnection = pymysql.connect(host="${host}", port=${port}, user="${user}", password="${password}", database="${db}"${when(tls, ',\n    ssl_ca="ca.pem", ssl_verify_cert=True, ssl_verify_identity=True')})`,
    },
    {
      kind: 'node',
      label: 'Node',
      text: `${when(tls, NODE_IMPORT)}import mysql from 'mysql2/promise';\n\nconst connection = await mysql.createConnection(${nodeOptions});`,
    },
    {
      kind: 'go',
      label: 'Go',
      text: `${when(tls, `${GO_ROOTS}mysql.RegisterTLSConfig("mainstay", &tls.Config{RootCAs: roots})\n`)}db, err := sql.Open("mysql", "${user}:${password}@tcp(${address})/${db}${when(tls, '?tls=mainstay')}")`,
    },
    {
      kind: 'java',
      label: 'Java',
      text: `${when(tls && !isMariaDb, KEYTOOL)}DriverManager.getConnection(\n    "jdbc:${engine}://${address}/${db}${when(tls, jdbc)}", "${user}", "${password}");`,
    },
    { kind: 'env', label: '.env', text: `DATABASE_URL=${tls ? `"${url}"` : url}` },
  ];
};

const amqp: Family = (login, tls) => {
  const url = `${tls ? 'amqps' : 'amqp'}://${authority(login)}`;
  const python = tls
    ? `import ssl\nimport pika\n\nparameters = pika.URLParameters("${url}")\nparameters.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile="ca.pem"), "${login.host}")\nconnection = pika.BlockingConnection(parameters)`
    : `import pika\n\nconnection = pika.BlockingConnection(pika.URLParameters("${url}"))`;
  return [
    { kind: 'url', label: 'URL', text: url },
    { kind: 'python', label: 'Python', text: python },
    {
      kind: 'node',
      label: 'Node',
      text: `${when(tls, NODE_IMPORT)}import amqp from 'amqplib';\n\nconst connection = await amqp.connect('${url}'${when(tls, `, { ${NODE_CA} }`)});`,
    },
    {
      kind: 'go',
      label: 'Go',
      text: tls
        ? `${GO_ROOTS}conn, err := amqp.DialTLS("${url}", &tls.Config{RootCAs: roots})`
        : `conn, err := amqp.Dial("${url}")`,
    },
    {
      kind: 'java',
      label: 'Java',
      text: `${when(tls, JAVA_TRUST)}ConnectionFactory factory = new ConnectionFactory();\n${when(tls, 'factory.useSslProtocol(SSLContext.getDefault());\nfactory.enableHostnameVerification();\n')}factory.setUri("${url}");`,
    },
    { kind: 'env', label: '.env', text: `AMQP_URL=${url}` },
  ];
};

const http = (tls: boolean) => (tls ? 'https' : 'http');

/** etcd clients take the user and the password as options, not in the URL. */
const etcd: Family = ({ user, password, host, port }, tls) => {
  const url = `${http(tls)}://${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    {
      kind: 'shell',
      label: 'etcdctl',
      text: `etcdctl --endpoints=${url} ${when(tls, '--cacert=ca.pem ')}--user='${user}:${password}' endpoint health`,
    },
    {
      kind: 'go',
      label: 'Go',
      text: `${when(tls, GO_ROOTS)}client, err := clientv3.New(clientv3.Config{\n    Endpoints: []string{"${url}"}, Username: "${user}", Password: "${password}"${when(tls, ', TLS: &tls.Config{RootCAs: roots}')}})`,
    },
    {
      kind: 'env',
      label: '.env',
      text: `ETCDCTL_ENDPOINTS=${url}\nETCDCTL_USER=${user}:${password}${when(tls, '\nETCDCTL_CACERT=ca.pem')}`,
    },
  ];
};

const opensearch: Family = (login, tls) => {
  const url = `${http(tls)}://${authority(login)}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    {
      kind: 'shell',
      label: 'curl',
      text: `curl ${when(tls, '--cacert ca.pem ')}'${url}/_cat/indices?v'`,
    },
    {
      kind: 'python',
      label: 'Python',
      text: `from opensearchpy import OpenSearch\n\nclient = OpenSearch("${url}"${when(tls, ', ca_certs="ca.pem"')})`,
    },
    {
      kind: 'node',
      label: 'Node',
      text: `${when(tls, NODE_IMPORT)}import { Client } from '@opensearch-project/opensearch';\n\nconst client = new Client({ node: '${url}'${when(tls, `, ssl: { ${NODE_CA} }`)} });`,
    },
    { kind: 'env', label: '.env', text: `OPENSEARCH_URL=${url}` },
  ];
};

/** The snippets use ClickHouse's HTTP interface. */
const clickhouse: Family = (login, tls) => {
  const { user, password, host, port } = login;
  const url = `${http(tls)}://${authority(login)}`;
  return [
    { kind: 'url', label: 'URL', text: url },
    {
      kind: 'shell',
      label: 'curl',
      text: `curl ${when(tls, '--cacert ca.pem ')}'${url}/' --data-binary 'SELECT 1'`,
    },
    {
      kind: 'python',
      label: 'Python',
      text: `import clickhouse_connect\n\nclient = clickhouse_connect.get_client(host="${bracketed(host)}", port=${port}, username="${user}", password="${password}"${when(tls, ', secure=True, ca_cert="ca.pem"')})`,
    },
    { kind: 'env', label: '.env', text: `CLICKHOUSE_URL=${url}` },
  ];
};

const kafka: Family = ({ user, password, host, port }, tls) => {
  const address = `${bracketed(host)}:${port}`;
  const sasl = Object.entries({
    'security.protocol': tls ? 'SASL_SSL' : 'SASL_PLAINTEXT',
    'sasl.mechanism': 'SCRAM-SHA-512',
  });
  const librdkafkaOptions = [
    ...sasl,
    ['sasl.username', user],
    ['sasl.password', password],
    ...(tls ? [['ssl.ca.location', 'ca.pem']] : []),
  ];
  const jaas = `sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="${user}" password="${password}";`;
  const trust = tls ? ['ssl.truststore.type=PEM', 'ssl.truststore.location=ca.pem'] : [];
  return [
    { kind: 'url', label: 'Address', text: address },
    {
      kind: 'java',
      label: 'client.properties',
      text: [
        `bootstrap.servers=${address}`,
        ...sasl.map(([k, v]) => `${k}=${v}`),
        jaas,
        ...trust,
      ].join('\n'),
    },
    {
      kind: 'shell',
      label: 'kcat',
      text: `# Needs librdkafka 2.6.1 or later.\nkcat -L -b '${address}' ${librdkafkaOptions.map(([k, v]) => `-X '${k}=${v}'`).join(' ')}`,
    },
    {
      kind: 'python',
      label: 'Python',
      text: `from confluent_kafka import Producer\n\nproducer = Producer({\n    "bootstrap.servers": "${address}",\n${librdkafkaOptions.map(([k, v]) => `    "${k}": "${v}",\n`).join('')}})`,
    },
  ];
};

const keycloak: Family = ({ user, password, host, port }, tls) => {
  const url = `${http(tls)}://${bracketed(host)}:${port}`;
  return [
    { kind: 'url', label: 'Admin console', text: `${url}/admin/` },
    {
      kind: 'discovery',
      label: 'OpenID discovery',
      text: `${url}/realms/master/.well-known/openid-configuration`,
    },
    {
      kind: 'env',
      label: '.env',
      text: `KEYCLOAK_URL=${url}\nKEYCLOAK_USER=${user}\nKEYCLOAK_PASSWORD=${password}`,
    },
  ];
};

/** The snippet builders by the API's `client_family`. */
const families = new Map<string, Family>(
  Object.entries({
    postgres,
    rabbitmq: amqp,
    redis,
    mysql,
    opensearch,
    etcd,
    clickhouse,
    kafka,
    keycloak,
  }),
);

/** Returns the connection snippets of an engine. An unknown client family gets only the address. */
export function snippets(
  engine: Pick<EngineEntry, 'name' | 'client_family'>,
  login: Login,
  { sharded = false, tls = false } = {},
): Snippet[] {
  const family =
    sharded && engine.client_family === 'redis'
      ? redisCluster
      : families.get(engine.client_family ?? '');
  return (
    family?.(login, tls, engine.name) ?? [
      { kind: 'url', label: 'Address', text: `${bracketed(login.host)}:${login.port}` },
    ]
  );
}
