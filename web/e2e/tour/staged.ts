import type { MachinePlan, ProviderRegion, Remedy } from '../../src/api/schema';
import { chooseFirst, fill, menu, projectKeys, see, type Step, type Stop } from './guide';
import { earlier, later, now, plan, refuse, stage, withItem, type Changes } from './responses';
import { each } from './stops';

/**
 * Some dialogs need more hosts, a provider or a fault, which would take minutes to set up. The browser gets made-up responses for them,
 * so these stops show the layout and the dashboard's own words, but not the server's.
 */

const offer: MachinePlan = {
  name: 'cx22',
  architecture: 'x86_64',
  cpus: 2,
  memory_bytes: 2 ** 32,
  storage_bytes: 40e9,
  price: { currency: 'EUR', includes_vat: true, per_hour: 0.0076, per_month: 4.75 },
};
const session = {
  id: '42',
  node: 'kept-1',
  user: 'app',
  database: 'kept',
  state: 'active',
  seconds: 90,
  query: 'SELECT pg_sleep(600)',
  blocked_by: [],
};
const wording = { name: 'resize', title: 'Resize', doing: 'Resizing kept', done: 'Resized kept' };
const operation = {
  id: 'op_stuck',
  kind: 'resize',
  wording,
  cluster: 'kept',
  status: 'stuck',
  percent: 0,
  sentence: '',
  steps: [],
  requested_by: 'user:ada@example.org',
  created_at: now,
  failure: 'could not resize kept: the disk is full; free some space',
};
const promotion: Remedy = {
  action: 'promote',
  target: 'kept-2',
  title: 'Promote kept-2',
  reason: 'the primary kept-1 has crashed',
  loss: 'after',
  loses_after: earlier,
  command: 'mainstay node promote kept kept-2 --allow-data-loss',
};

const REPLACED: Record<string, object> = {
  coordination: {
    available: true,
    lease_seconds: 6,
    members: [{ host: 'second', answers: true }],
    sentence: 'etcd is healthy',
  },
  providers: {
    items: [
      {
        id: 'cloud',
        name: 'cloud',
        kind: 'hetzner',
        created_at: now,
        experimental: true,
        machine_count: 1,
        max_machines: 5,
        ssh_public_keys: [],
      },
    ],
  },
  'providers/cloud/regions': {
    items: [{ name: 'fsn1', title: 'Falkenstein' } satisfies ProviderRegion],
  },
  'providers/cloud/plans': { items: [offer] },
  machines: {
    items: [
      {
        id: 'spare',
        name: 'spare',
        provider: 'cloud',
        region: 'fsn1',
        plan: 'cx22',
        status: 'no_host',
      },
    ],
  },
  'hosts/tokens': {
    command: 'mainstay agent join --token example',
    expires_at: later,
    server: 'db1.example.com',
    token: 'example',
  },
  'hosts/second': { lost: ['the server says here what is left to do'] },
  'hosts/second/drain': {
    moves: [{ operation, project: 'default' }],
    refused: ['kept-2 has no other host'],
  },
  'hosts/second/replace': { moves: [], refused: [], removed: true },
  'backups/ID/steps': {
    steps: [
      {
        title: 'Stop the servers',
        text: 'Run this on each server.',
        commands: ['systemctl stop rke2-server'],
      },
    ],
  },
  'host-upgrades': operation,
  'operations/op_stuck': { ...operation, remedies: [promotion] },
  'operations/op_late': {
    ...operation,
    id: 'op_late',
    status: 'running',
    failure: null,
    point_of_no_return_passed: true,
  },
  'session/sso/look': { name: 'Keycloak', required: false },
  'me/second-factor': {
    enabled: true,
    has_password: true,
    recovery_codes_left: 8,
    required: false,
  },
  'projects/default/recovery-keys/rotate': { name: 'default', key: 'example' },
  'clusters/kept/sessions': { sessions: [session], warnings: [] },
  'clusters/kept/point-in-time': {
    on: true,
    from: earlier,
    to: now,
    gaps: [],
    breaks: [],
    storages: [{ storage: 'local', to: now }],
  },
  'restores/plan': {
    ...plan,
    target: 'kept',
    storage: 'local',
    until: now,
    space_needed_bytes: 0,
    loses: ['the server names the loss here'],
    steps: [],
  },
  'clusters/kept/slots': {
    items: [{ name: 'feed', database: 'kept', active: false, failover: true, lost: false }],
  },
};

const bob = {
  id: 'bob',
  user: 'bob',
  name: 'Bob',
  email: 'bob@example.org',
  role: 'viewer',
  direct_role: 'viewer',
  administrator: false,
  second_factor: true,
};

const CHANGED: Changes = {
  hosts: withItem({
    id: 'second',
    name: 'second',
    first: false,
    nodes: [],
    node_count: 0,
    gateway: { outdated: 'it runs an older version', draining: [] },
  }),
  storages: withItem({
    id: 'bucket',
    name: 'bucket',
    kind: 's3',
    location: 's3://backups',
    offsite: true,
  }),
  users: withItem(bob),
  'projects/default/members': withItem(bob),
  sso: () => ({
    provider: {
      name: 'Keycloak',
      issuer: 'https://login.example.com',
      client_id: 'mainstay',
      scopes: [],
      groups_claim: 'groups',
    },
    mappings: [{ group: 'admins', administrator: true }],
  }),
  'clusters/kept': () => ({
    previous_version: { version: '14', data_as_of: now, kept_until: later },
    alerts: [{ id: 'full', kind: 'disk_full', state: 'firing', sentence: 'the disk is full' }],
  }),
  'clusters/staging': () => ({ status: 'stopped' }),
  'clusters/sessions': () => ({ attached: {} }),
  engines: ({ items }) => ({
    items: items.map((engine) =>
      engine.name === 'rke2' ? { ...engine, available: true, versions: ['1.31'] } : engine,
    ),
  }),
};

export const staged = stage(REPLACED, CHANGED);

const confirm = (name: string) => fill(`Type ${name} to confirm`, name);
const chooseHeir: Step[] = [
  (page) => page.getByLabel('New host').first().click(),
  (page) => page.getByRole('option').first().click(),
];
const addOverSsh: Step[] = [
  'Add host',
  fill('Name', 'third'),
  fill(/^SSH login/, 'root@third.example.com'),
  'Continue',
];
const chooseMachine: Step[] = [
  'Add host',
  'At a provider',
  fill('Name', 'third'),
  chooseFirst('Region'),
  chooseFirst('Plan'),
  see('One machine costs'),
];
const hostKey = (code: string) =>
  refuse(/\/hosts\?.*dry_run/, {
    status: 409,
    code,
    choices: ['SHA256:nThbg6kXUpJWGl7E1IGOCspRomTxdCARLviKw6E5SY8'],
  });

export const STAGED_DIALOGS: Stop[] = [
  ...each('hosts', 'hosts', ['Upgrade hosts…', 'Rebuild etcd…', 'Change lease…', 'Turn on…']),
  ['hosts-operation', 'hosts', 'Upgrade hosts…', /^Upgrade/, see('Could not resize')],
  ['hosts-join', 'hosts', 'Add host', 'With a command', 'Create command'],
  ['hosts-add-plan', 'hosts', ...addOverSsh],
  [
    'host-key-unknown',
    'hosts',
    hostKey('host_key_unknown'),
    ...addOverSsh,
    see('does not know this host key'),
  ],
  [
    'host-key-changed',
    'hosts',
    hostKey('host_key_changed'),
    ...addOverSsh,
    see('The host key has changed'),
  ],
  ['machine-picker', 'hosts', ...chooseMachine],
  ['machine-rent', 'hosts', ...chooseMachine, 'Continue', see('Rent machine')],
  ...each('host', 'hosts', ['SSH login…', 'Replace gateway…', 'Drain…', 'Remove…'], menu('second')),
  ['host-replace', 'hosts', menu('second'), 'Replace…', ...chooseHeir],
  [
    'host-replaced',
    'hosts',
    menu('second'),
    'Replace…',
    ...chooseHeir,
    confirm('second'),
    'Replace host',
  ],
  ['host-drained', 'hosts', menu('second'), 'Drain…', 'Drain second'],
  ['host-removed', 'hosts', menu('second'), 'Remove…', confirm('second'), 'Remove host'],
  ...each('provider', 'hosts', ['Edit…', 'Remove…'], menu('provider cloud')),
  ['machine-destroy', 'hosts', menu('machine spare'), 'Destroy…'],
  ['storage-credentials', 'storages', menu('bucket'), 'Change credentials…'],
  ['storage-retire', 'storages', menu('bucket'), 'Retire…', see('to confirm')],
  ['storage-use-for-all', 'storages', 'Use for all clusters…'],
  [
    'recovery-key-rotated',
    'recovery',
    projectKeys,
    'Rotate key…',
    confirm('default'),
    'Rotate key',
  ],
  ...each('member', 'members', ['Reset password…', 'Remove…'], menu('Bob')),
  ['second-factor-reset', '/users', menu('Bob'), 'Reset second factor…'],
  ...each('second-factor', '/me', ['Replace…', 'Disable…']),
  ...each('sso', '/sso', [
    'Link to Keycloak',
    'Edit provider',
    'Require single sign-on',
    'Remove provider',
    'Map group',
  ]),
  ['sso-remove-mapping', '/sso', menu('.*admins.*'), 'Remove…'],
  ['cluster-start', 'clusters/staging', 'Start'],
  ['cluster-start-empty', 'clusters/staging', 'Start empty…', see('to confirm')],
  ['cluster-attach', 'clusters/new?engine=rke2&step=2'],
  [
    'restore-moment',
    'clusters/kept/restores',
    'Restore…',
    /^This cluster/,
    (page) => page.getByText('Point in time', { exact: true }).click(),
    see('no additional disk space'),
  ],
  ['restore-steps', 'clusters/sessions/backups?restore=newest'],
  ['cluster-undo-upgrade', 'clusters/kept', menu('kept'), 'Undo upgrade…'],
  ['cluster-release-reserve', 'clusters/kept', 'Release reserve…'],
  ['pitr-change', 'clusters/kept/backups', 'Change PITR…'],
  ['pitr-disable', 'clusters/kept/backups', 'Change PITR…', /^Off/, see('the server warns here')],
  ['node-move', 'clusters/kept/nodes', menu('kept-2'), 'Move…'],
  ['slot-delete', 'clusters/kept/databases', menu('slot feed'), 'Delete…'],
  ...each(
    'session',
    'clusters/kept/activity',
    ['Cancel query…', 'Terminate session…'],
    menu('session 42'),
  ),
  [
    'session-ended',
    'clusters/kept/activity',
    refuse(/\/sessions\/42\/terminate/, { status: 404, code: 'session_ended' }),
    menu('session 42'),
    'Terminate session…',
    'Terminate session',
    see('has already ended'),
  ],
  ...each('operation', 'operations?op=op_stuck', ['Skip step…', 'Abandon…', 'Promote…']),
  ['operation-interrupt', 'operations?op=op_late', 'Interrupt…'],
];
