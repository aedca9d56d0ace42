import { expect, it } from 'vitest';
import {
  addable,
  bodyOf,
  faults,
  madeDirectory,
  weaknesses,
  storedIn,
  storedText,
  wayOut,
  trafficText,
} from './model';

const sftp = addable.find((k) => k.kind === 'sftp')!;
const local = addable.find((k) => k.kind === 'local')!;

it('sends the choices about off-site and the read budget as values, and leaves out the defaults', () => {
  const body = (offsite: string, read_budget: string) =>
    bodyOf('local', local.fields, { name: 'nas', path: '/p', offsite, read_budget });
  expect(body('', '')).toEqual({ kind: 'local', name: 'nas', path: '/p' });
  expect(body('no', '0')).toMatchObject({ offsite: false, read_budget: 0 });
  expect(body('yes', 'none')).toMatchObject({ offsite: true, read_budget: null });
});

it('asks for what a kind needs, and nothing else', () => {
  expect(Object.keys(faults(local.fields, {}))).toEqual(['name', 'path']);
  expect(faults(local.fields, { name: 'nas', path: '/mnt/nas' })).toEqual({});
  expect(
    faults(sftp.fields, {
      name: 'nas',
      host: 'h',
      user: 'u',
      path: '/p',
      host_key: 'k',
      ssh_key: 's',
      port: 'ssh',
    }),
  ).toEqual({ port: 'Enter a number from 1 to 65535.' });
});

it('sends what was filled in, a key with its last line', () => {
  const draft = {
    name: 'far',
    host: ' h ',
    user: 'u',
    path: '/p',
    port: '2222',
    host_key: 'ssh-ed25519 A',
    ssh_key: 'KEY\r\nEND\r\n',
    region: '',
    bucket: 'of another kind',
  };
  expect(bodyOf('sftp', sftp.fields, draft)).toEqual({
    kind: 'sftp',
    name: 'far',
    host: 'h',
    user: 'u',
    path: '/p',
    port: 2222,
    host_key: 'ssh-ed25519 A',
    ssh_key: 'KEY\nEND\n',
  });
});

it('tells trouble from what a place lacks', () => {
  const rows = [
    { name: 'reach', ok: true, detail: '' },
    { name: 'write', ok: false, detail: '' },
    { name: 'versioning', ok: false, optional: true, detail: '' },
  ];
  const { failed, lacks } = weaknesses(rows as never);
  expect([failed.map((r) => r.name), lacks.map((r) => r.name)]).toEqual([
    ['write'],
    ['versioning'],
  ]);
});

const backup = (cluster: string, ...copies: [string, string, number?][]) =>
  ({
    cluster,
    copies: copies.map(([storage, status, added_bytes]) => ({ storage, status, added_bytes })),
  }) as never;

it('counts what lies in a storage', () => {
  const all = [
    backup('shop', ['local', 'completed', 1000], ['far', 'failed']),
    backup('shop', ['local', 'completed', 500]),
    backup('cache', ['local', 'running']),
  ];
  expect(storedIn('local', all)).toEqual({ backups: 3, clusters: 2, bytes: 1500 });
  expect(storedText(storedIn('local', all), true)).toBe('3 backups of 2 clusters, 1.5 kB written.');
  expect(storedText(storedIn('local', all), false)).toContain('More than 3 backups');
  expect(storedText(storedIn('far', all), true)).toBe('No backups yet.');
});

it('has a way out for what fails, and none for what it does not know', () => {
  expect(wayOut({ name: 'space', ok: false, detail: '' })).toContain('Free up space');
  expect(wayOut({ name: 'toString', ok: false, detail: '' })).toBeUndefined();
});

it('says that a directory was made by adding its storage, until the next look', () => {
  const storage = (row: string, at: string, name = 'nas') =>
    ({
      name,
      created_at: '2026-11-20T12:00:00Z',
      last_check: {
        at,
        ok: true,
        rows: [
          { name: 'path', ok: true, detail: '/mnt/created is an absolute path' },
          { name: row, ok: true, detail: '' },
        ],
      },
    }) as never;
  expect(madeDirectory(storage('directory_created', '2026-11-20T12:00:00.2Z'))).toBe(true);
  expect(madeDirectory(storage('directory_created', '2026-11-20T12:00:00.2Z', 'local'))).toBe(
    false,
  );
  expect(madeDirectory(storage('directory', '2026-11-20T12:00:00.2Z'))).toBe(false);
  expect(madeDirectory(storage('directory_created', '2026-11-20T12:10:00Z'))).toBe(false);
});

it('names requests only where they are counted', () => {
  const traffic = {
    since: '2026-01-01T00:00:00Z',
    sent_bytes: 0,
    received_bytes: 0,
    month_sent_bytes: 0,
    month_received_bytes: 0,
  };
  expect(trafficText(traffic)).not.toContain('request');
  expect(
    trafficText({ ...traffic, write_requests: 7, read_requests: 1, delete_requests: 0 }),
  ).toContain('7 write or list requests, 1 read, 0 deletions.');
});
