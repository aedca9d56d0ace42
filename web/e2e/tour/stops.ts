import { PERSON } from '../world';
import {
  advanced,
  chooseFirst,
  fill,
  menu,
  press,
  projectKeys,
  see,
  select,
  type Step,
  type Stop,
} from './guide';

const KEPT = 'clusters/kept';
const BACKUPS = `${KEPT}/backups`;
const BACKUP = menu('the backup .*');

const slug = (label: string) => label.toLowerCase().replaceAll('…', '').replaceAll(' ', '-');
const firstLink: Step = (page) => page.getByRole('table').getByRole('link').first().click();
const openBackup: Step[] = [
  BACKUP,
  'Browse…',
  'Open backup',
  (page) =>
    page
      .getByRole('button', { name: /^First rows of/ })
      .first()
      .waitFor({ timeout: 60_000 }),
];

/** One stop for each of these buttons, or items of a menu. */
export function each(prefix: string, path: string, labels: string[], ...before: Step[]): Stop[] {
  return labels.map((label) => [`${prefix}-${slug(label)}`, path, ...before, label]);
}

export const PAGES: Stop[] = [
  ...[
    'clusters',
    'backups',
    'groups',
    'storages',
    'hosts',
    'alerts',
    'bin',
    'audit',
    'members',
    'tokens',
    'recovery',
  ].map((path): Stop => [path, path]),
  [
    'recovery-keys',
    'recovery',
    projectKeys,
    (page) => page.getByRole('region', { name: 'Keys', exact: true }).scrollIntoViewIfNeeded(),
  ],
  ['operations', 'operations?show=all'],
  ...[1, 2, 3].map((step): Stop => [`create-${step}`, `clusters/new?step=${step}&name=orders`]),
  ['create-advanced', 'clusters/new?step=3&name=orders', advanced],
  ['overview', KEPT],
  ['clusters-with-copy', 'clusters?q=staging', see('Staging copy, expires')],
  ['overview-of-copy', 'clusters/staging', see('This staging copy has no backup')],
  ...[
    'nodes',
    'backups',
    'restores',
    'metrics',
    'activity',
    'logs',
    'databases',
    'data',
    'terminal',
    'users',
    'access',
    'audit',
    'settings',
  ].map((tab): Stop => [`tab-${tab}`, `${KEPT}/${tab}`]),
  ['terminal-open', `${KEPT}/terminal`, 'Open console', see('kept=>')],
  ['topology', `${KEPT}/nodes?view=topology`],
  ['top-queries', `${KEPT}/activity?view=queries`],
  ['largest', `${KEPT}/activity?view=largest`],
  ['restores', 'clusters/sessions/restores'],
  ['cluster-deleted', 'clusters/old', see('old was deleted')],
  ['cluster-missing', 'clusters/nowhere', see('There is no cluster named')],
  ...['me', 'users', 'sso', 'cli-login', 'nowhere', 'sign-in', 'welcome'].map((path): Stop => [
    path,
    `/${path}`,
  ]),
];

export const CLUSTER_DIALOGS: Stop[] = [
  ...each('cluster', KEPT, ['Back up now', 'Add node', 'Allow network access…']),
  ...each(
    'cluster',
    KEPT,
    [
      'Restart…',
      'Upgrade…',
      'Migrate a database…',
      'Import a dump…',
      'Create staging copy…',
      'Rotate credentials…',
      'Resync…',
      'Stop…',
      'Delete cluster…',
    ],
    menu('kept'),
  ),
  [
    'cluster-resize',
    KEPT,
    menu('kept'),
    'Resize…',
    (page) => page.getByLabel('Size', { exact: true }).selectOption('*'),
    fill('Memory (GB)', '1536Mi'),
    see(/1\.5 ?GB of memory/),
  ],
  [
    'cluster-import-validation',
    KEPT,
    menu('kept'),
    'Import a dump…',
    (page) =>
      page.locator('[type="file"]').setInputFiles({
        name: 'dump.sql',
        mimeType: 'text/plain',
        buffer: Buffer.from('CREATE TABLE t (n int);\n'),
      }),
    'Upload and check',
    see('Check again'),
  ],
  ['cluster-shards', 'clusters/sessions', menu('sessions'), /shards…$/],
  ['cluster-refresh', 'clusters/staging', menu('staging'), 'Refresh copy…'],
  ['cluster-expiry', 'clusters/staging', 'Change expiry or refresh…'],
  ['node', `${KEPT}/nodes?node=kept-1`],
  ...each('node', `${KEPT}/nodes`, ['Promote…', 'Restart…', 'Remove…'], menu('kept-2')),
  ...each(
    'backup',
    BACKUPS,
    ['Open', 'Verify again', 'Copy to storage…', 'Browse…', 'Download…', 'Delete…'],
    BACKUP,
  ),
  ...each('backups', BACKUPS, ['Add schedule', 'Change storages…', 'Change rules…']),
  ['backups-checks', BACKUPS, 'Add checks…'],
  ['backups-pitr', BACKUPS, /PITR…$/],
  ['schedule-edit', BACKUPS, 'Edit the schedule default'],
  ['schedule-remove', BACKUPS, menu('the schedule default'), 'Remove…'],
  ['restore-test', `${KEPT}/restores`, 'Test restore'],
  ['restore-new', `${KEPT}/restores`, 'Restore…', see('gets the data')],
  ['restore-in-place', `${KEPT}/restores`, 'Restore…', /^This cluster/, see('What is lost')],
  [
    'restore-delta',
    `${KEPT}/restores`,
    'Restore…',
    /^This cluster/,
    'Delta restore',
    see('What is lost'),
  ],
  ['restore-tables', `${KEPT}/restores`, 'Restore…', /^Single tables/],
  [
    'restore-other',
    'clusters/sessions/restores',
    'Restore…',
    /^Another cluster/,
    chooseFirst('Cluster to overwrite'),
    see('What is lost'),
  ],
  ['restore-undo', 'clusters/sessions/restores', 'Undo restore…'],
  ['rows', `${KEPT}/data`, /of .*orders$/],
  ['database-create', `${KEPT}/databases`, 'Create database'],
  ['database-delete', `${KEPT}/databases`, menu('database reports'), 'Delete…'],
  ['user-create', `${KEPT}/users`, 'Create user'],
  ...each(
    'user',
    `${KEPT}/users`,
    ['Show credentials', 'Change access and limits…', 'Rotate password…', 'Disable…', 'Delete…'],
    menu('user analyst'),
  ),
  [
    'user-review',
    `${KEPT}/users`,
    menu('user analyst'),
    'Change access and limits…',
    fill('Connection limit', '5'),
    'Review change',
    see('Change user analyst'),
  ],
  ['user-enable', `${KEPT}/users`, menu('user intern'), 'Enable…'],
  ['user-end-old-password', `${KEPT}/users`, menu('user billing'), 'End old password…'],
  ['require-tls', `${KEPT}/access`, 'Require TLS…'],
  ['extension-add', `${KEPT}/settings`, 'Add extension…'],
  ['extension-remove', `${KEPT}/settings`, 'Remove citext'],
  // This comes last, because the cluster's bar shows the temporary instance until it has stopped.
  ['backup-opened', BACKUPS, ...openBackup, /^First rows of .*orders/],
];

const limitedToken: Step[] = [
  'Create token',
  fill('Name', 'previews'),
  (page) => page.getByLabel('Role in default').first().click(),
  (page) => page.getByRole('option', { name: /^limited/ }).click(),
  (page) => page.getByLabel('Cluster to copy').selectOption('kept'),
  fill('Masking script', "UPDATE orders SET customer = '';"),
];

export const PROJECT_DIALOGS: Stop[] = [
  ['palette', 'clusters', press('Control+k')],
  ['shortcuts', 'clusters', /^You: /, /^Keyboard shortcuts/],
  ['tray', 'clusters', /^Operations: /],
  ['finding-accept', 'clusters', 'Show findings', 'Accept…'],
  ['operation', 'operations?show=all', firstLink],
  ['audit-entry', 'audit', firstLink],
  ['group-create', 'groups', 'Create group'],
  ['group-back-up', 'groups', /^Back up group now/],
  ['group-restore', 'groups', /^Restore group/],
  [
    'group-restore-members',
    'groups',
    /^Restore group/,
    /^Existing member clusters/,
    see('to confirm'),
  ],
  ['group-schedule', 'groups', 'Edit the schedule weekly of shop'],
  ...each('group', 'groups', ['Edit members…', 'Delete group…'], menu('shop')),
  ['storage-add', 'storages', 'Add storage'],
  ...each(
    'storage-add',
    'storages',
    ['Cloudflare R2', 'Backblaze B2', 'Hetzner', 'Other S3', 'SFTP', 'Borg', 'Local'],
    'Add storage',
  ),
  ['storage-add-advanced', 'storages', 'Add storage', 'Other S3', advanced],
  ['storage-repair', 'storages', 'Repair, local'],
  ...each(
    'storage',
    'storages',
    ['Set limits…', 'Change encryption key…', 'Remove…'],
    menu('local'),
  ),
  ...each('hosts', 'hosts', ['Add host', 'Add provider']),
  ...each('hosts-add', 'hosts', ['Private key', 'With a command'], 'Add host'),
  ['provider-add-ec2', 'hosts', 'Add provider', select('Type', 'ec2')],
  ['host-edit', 'hosts', menu('.*'), 'Edit…'],
  ...each('alerts', 'alerts', ['Thresholds…', 'Add channel', 'Add heartbeat']),
  ...['email', 'slack', 'discord', 'teams', 'ntfy'].map((kind): Stop => [
    `channel-add-${kind}`,
    'alerts',
    'Add channel',
    select('Channel type', kind),
  ]),
  ...each('channel', 'alerts', ['Choose events…', 'Change address…', 'Remove…'], menu('ops')),
  ['bin-restore', 'bin', /^Restore cluster/],
  ['bin-purge', 'bin', /^Delete permanently/, see('to confirm')],
  ['member-invite', 'members', 'Invite member'],
  [
    'member-link',
    'members',
    'Invite member',
    fill('E-mail', 'eve@example.org'),
    'Invite',
    see('Copy the link'),
  ],
  ['token-create', 'tokens', 'Create token'],
  ['token-limited', 'tokens', ...limitedToken],
  ['token-shown', 'tokens', ...limitedToken, 'Create token', see('I have copied it')],
  ['token-limits', 'tokens', menu('.*previews'), 'Show limits'],
  ['token-revoke', 'tokens', menu('.*nightly'), 'Revoke…'],
  ...each('recovery', 'recovery', ['Save recovery kit…', 'Change schedule…']),
  ...each('recovery', 'recovery', ['Export project kit…', 'Add key…', 'Rotate key…'], projectKeys),
  [
    'recovery-key-shown',
    'recovery',
    projectKeys,
    'Export project kit…',
    /^Include storage/,
    'Export',
    see('I have saved it'),
  ],
  [
    'recovery-kit-shown',
    'recovery',
    projectKeys,
    'Export project kit…',
    'Export',
    see('I have saved it'),
  ],
  ['recovery-own-kit-shown', 'recovery', 'Save recovery kit…', 'Continue', see('I have saved it')],
  ['second-factor', '/me', 'Set up…'],
  [
    'second-factor-app',
    '/me',
    'Set up…',
    fill('Password', PERSON.password),
    'Continue',
    see('Add Mainstay to your app'),
  ],
  ['person-disable', '/users', menu(PERSON.name), 'Disable user…'],
  ['person-delete', '/users', menu(PERSON.name), 'Delete user…'],
  ['second-factor-require', '/users', 'Require…'],
  [
    'password-link',
    '/users',
    menu(PERSON.name),
    'Reset password…',
    'Create reset link',
    see('Copy the link'),
  ],
  ['sso-provider', '/sso', 'Set up provider'],
  ['project-new', 'clusters', 'New project'],
  // These come last, because their notification would cover the footer of a long dialog.
  [
    'recovery-key-added',
    'recovery',
    projectKeys,
    'Add key…',
    fill('Name', 'safe'),
    'Add key',
    see('I have saved it'),
  ],
  ['recovery-key-remove', 'recovery', projectKeys, /^Remove…, the key/],
];

const addRanges: Step[] = [
  fill('Address or range', '203.0.113.0/24, 198.51.100.7'),
  press('Enter'),
];

/** These leave something behind in the page, so each gets a new one. */
export const LAST_DIALOGS: Stop[] = [
  ['allow-list', `${KEPT}/access`, ...addRanges, 'Review and apply (2 changes)'],
  [
    'leave-page',
    `${KEPT}/access`,
    ...addRanges,
    (page) => page.getByRole('link', { name: 'Hosts' }).click(),
  ],
  [
    'settings-review',
    `${KEPT}/settings`,
    /^Memory/,
    fill('work_mem', '65536'),
    press('Tab'),
    see('Add a unit'),
    fill('work_mem', '64MB'),
    'Review…',
  ],
  ['table-copy', BACKUPS, ...openBackup, /^Copy .*orders to a cluster/],
  [
    'sign-in-again',
    'clusters',
    (page) =>
      page.evaluate(() => new BroadcastChannel('mainstay-session').postMessage({ event: 'out' })),
  ],
];
