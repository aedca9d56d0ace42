import type { DbAccess, EngineEntry } from '~/api/schema';

/** What the users of an engine can be limited to, and what they may do there. */
export interface Scope {
  /** The field of a user that has the limits. */
  field: 'databases' | 'keys';
  /** In the plural and in lower case, such as `topics`. */
  things: string;
  /** The label of the text field, with an example. An engine that lists its databases has checkboxes instead. */
  input: { label: string; placeholder: string };
  /** The levels of access that the engine has, and what each allows. */
  levels: Partial<Record<DbAccess, string>>;
  /** Whether a user can have a connection limit and a statement timeout. */
  hasLimits: boolean;
}

const tables = {
  'read-only': 'Reads all tables, including those created later.',
  'read-write': 'Also inserts, updates and deletes rows.',
  owner: 'Also creates and drops tables.',
};

const sql: Scope = {
  field: 'databases',
  things: 'databases',
  input: { label: 'Databases', placeholder: 'reports' },
  levels: {
    ...tables,
    replication: 'Reads all data and follows its changes, for change data capture.',
  },
  hasLimits: true,
};

const byKeys = (
  things: string,
  label: string,
  placeholder: string,
  levels: Scope['levels'],
): Scope => ({ field: 'keys', things, input: { label, placeholder }, levels, hasLimits: false });

/** By the API's `client_family`. */
const scopes = new Map<string, Scope>(
  Object.entries({
    redis: byKeys('keys', 'Key patterns', 'session:* cache:*', {
      'read-only': 'Reads keys.',
      'read-write': 'Also changes and deletes keys.',
      owner: 'Also empties databases, unless limited to key patterns.',
      replication: 'Reads all keys and follows their changes.',
    }),
    kafka: byKeys('topics', 'Topic prefixes', 'orders. billing.', {
      'read-only': 'Consumes messages.',
      'read-write': 'Also produces messages.',
      owner: 'Also creates and deletes topics.',
    }),
    opensearch: byKeys('indices', 'Index patterns', 'logs-* products', {
      'read-only': 'Searches and reads documents.',
      'read-write': 'Also writes and deletes documents.',
      owner: 'Also creates and deletes indices.',
    }),
    etcd: byKeys('keys', 'Key prefixes', '/billing/ /shared/', {
      'read-only': 'Reads and watches keys.',
      'read-write': 'Also writes and deletes keys.',
      owner: 'The same as read-write.',
    }),
    rabbitmq: {
      field: 'databases',
      things: 'virtual hosts',
      input: { label: 'Virtual hosts', placeholder: 'billing' },
      levels: {
        consume: 'Receives messages, which removes them from their queue, and can purge queues.',
        'read-write': 'Also publishes messages.',
        owner: 'Also creates and deletes queues and exchanges.',
      },
      hasLimits: false,
    },
    clickhouse: {
      ...sql,
      levels: {
        ...tables,
        'read-write': 'Also inserts rows. Updates and deletes them unless limited to databases.',
        owner: 'Also creates and drops tables. Cannot be limited to databases.',
      },
      hasLimits: false,
    },
  } satisfies Record<string, Scope>),
);

export const scopeOf = (engine: Pick<EngineEntry, 'client_family'> | undefined): Scope =>
  scopes.get(engine?.client_family ?? '') ?? sql;
