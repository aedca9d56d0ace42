import type {
  Alert,
  Cluster,
  ClusterObjects,
  ClusterTls,
  Host,
  MigrationPlan,
  Operation,
  SecondFactorPolicy,
} from '../../src/api/schema';
import { chooseFirst, fill, menu, see, type Step, type Stop } from './guide';
import { earlier, now, respond, stage, withItem, type Changes } from './responses';

// These made-up states contradict those in staged.ts. A tab caches responses, so they need their own.

const copyStep = { name: 'copy', title: 'Copy the data', started_at: earlier };
const migration = (cluster: string) => ({
  name: 'migration',
  title: 'Migrate database',
  doing: `Migrating a database into ${cluster}`,
  done: `Migrated a database into ${cluster}`,
});
const copying: Operation = {
  id: 'op_copying',
  kind: 'migrate',
  wording: migration('kept'),
  cluster: 'kept',
  status: 'running',
  percent: 40,
  sentence: 'the server reports the progress here',
  steps: [{ ...copyStep, status: 'running' }],
  output: null,
  point_of_no_return_passed: false,
  requested_by: 'user:ada@example.org',
  created_at: earlier,
};
const copied: Operation = {
  ...copying,
  percent: 100,
  steps: [{ ...copyStep, status: 'done', finished_at: now }],
};
const waiting: Operation = {
  ...copied,
  id: 'op_waiting',
  wording: migration('staging'),
  cluster: 'staging',
  cutover: { is_offered: true },
};
const output = {
  tables: 12,
  rows: 3400,
  paused_seconds: 1,
  to_allow_writes: 'ALTER DATABASE shop RESET default_transaction_read_only;',
};
const done: Operation = { ...copied, id: 'op_done', status: 'succeeded', finished_at: now, output };

const checks: MigrationPlan['checks'] = [
  { name: 'connection', result: 'ok', detail: 'the server describes a check here' },
  {
    name: 'tables',
    result: 'warning',
    detail: 'the server warns here',
    fix: 'the server gives advice here',
  },
];
const collation: Alert = {
  id: 'collation',
  kind: 'collation_changed',
  state: 'open',
  object: 'kept',
  object_kind: 'cluster',
  object_name: 'kept',
  raised_at: now,
  sentence: 'the rules for sorting text have changed',
};
const shard = {
  number: 1,
  primary: 'sessions-1',
  nodes: ['sessions-1'],
  slots: '0-16383',
  slot_count: 16_384,
  keys: 1200,
  memory_bytes: 2 ** 24,
};

const REPLACED: Record<string, object> = {
  'clusters/kept/tls': {
    require_tls: true,
    enforced: true,
    plain_text_clients: [],
    warnings: [],
  } satisfies ClusterTls,
  'second-factor-policy': { required: true, users_without: [] } satisfies SecondFactorPolicy,
  'session/sso/look': { name: 'Keycloak', required: false },
  'clusters/kept/objects': {
    kind: 'topics',
    topics: [],
    queues: [],
    indices: [],
    consumer_lags: [],
    omitted: 0,
    omitted_lags: 0,
    warnings: [],
  } satisfies ClusterObjects,
  'migrations/check': {
    cluster: 'kept',
    possible: true,
    method: 'live',
    tables: 12,
    bytes: 2 ** 30,
    hash: 'example',
    checks,
  } satisfies MigrationPlan,
  migrations: done,
  ...Object.fromEntries(
    [copying, waiting, done].map((operation) => [`operations/${operation.id}`, operation]),
  ),
};

const CHANGED: Changes = {
  sso: () => ({
    required: true,
    provider: {
      name: 'Keycloak',
      issuer: 'https://login.example.com',
      client_id: 'mainstay',
      scopes: [],
      groups_claim: 'groups',
    },
  }),
  hosts: withItem({
    id: 'lost',
    name: 'lost',
    first: false,
    status: 'unreachable',
    machine: { id: 'lost', provider: 'cloud', plan: 'cx22' },
  } satisfies Partial<Host>),
  engines: ({ items }) => ({
    items: items.map((engine) =>
      engine.name === 'postgres'
        ? {
            ...engine,
            versions: ['99', ...(engine.versions as string[])],
            capabilities: [...(engine.capabilities as string[]), 'topics'],
            migration: { ...(engine.migration as object), takes_options: true },
          }
        : engine,
    ),
  }),
  restores: ({ items }) => ({ items: items.map((restore) => ({ ...restore, status: 'undone' })) }),
  operations: (_, query) => ({ items: query.get('cluster') === 'staging' ? [waiting] : [] }),
  'clusters/kept': (): Partial<Cluster> => ({ alerts: [collation] }),
  'clusters/sessions': (): Partial<Cluster> => ({ mode: 'sharded', shards: [shard] }),
};

export const otherStates = stage(REPLACED, CHANGED);

const upgrade: Step[] = [
  menu('kept'),
  'Upgrade…',
  chooseFirst('New version'),
  see('the server warns here'),
];
const checkSource: Step[] = [
  menu('kept'),
  'Migrate a database…',
  see('The checks change nothing'),
  fill(/^Host/, 'postgres://app@old.example.com/shop'),
  'Check',
  see('Check again'),
];

export const OTHER_DIALOGS: Stop[] = [
  ['sso-accept-passwords', '/sso', 'Accept passwords'],
  ['second-factor-optional', '/users', 'Make optional…'],
  [
    'host-remove-lost',
    'hosts',
    menu('lost'),
    'Remove…',
    /^The machine is gone/,
    /^Destroy the machine/,
    see('to confirm'),
  ],
  ['shards-change', 'clusters/sessions', 'Change shards…'],
  ['restore-redo', 'clusters/sessions/restores', 'Redo restore…'],
  ['operation-of-cluster', 'clusters/staging', 'Details', see('Operation ID')],
  ['migration-cutover', 'clusters/staging', 'Show migration', see('Cut over')],
  ['cluster-reindex', 'clusters/kept', 'Rebuild indexes…'],
  ['upgrade-plan', 'clusters/kept', ...upgrade],
  ['upgrade-window', 'clusters/kept', ...upgrade, 'In a maintenance window'],
  [
    'migration-options',
    'clusters/kept',
    menu('kept'),
    'Migrate a database…',
    see('Do not enter secrets here'),
  ],
  ['migration-validation', 'clusters/kept', ...checkSource],
  // A migration stays in the cluster's bar, and a running one takes the place of the form.
  ['migration-done', 'clusters/kept', ...checkSource, 'Start migration', see('Writes were paused')],
  [
    'migration-progress',
    'clusters/kept',
    respond(/\/v1\/migrations\?/, copying),
    ...checkSource,
    'Start migration',
    see('Operation ID'),
  ],
  ['allow-plain-text', 'clusters/kept/access', 'Allow plain text…'],
];

export const OTHER_PAGES: Stop[] = [
  ['overview-of-shards', 'clusters/sessions', see('Change shards…')],
  ['topics', 'clusters/kept/topics', (page) => page.getByLabel('Filter by name').waitFor()],
  ['user-menu', 'bin', /^You: /],
  ['connection', 'bin', /^Connection: /, see('Reconnect now')],
];
