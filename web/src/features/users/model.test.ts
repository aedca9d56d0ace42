import { expect, it } from 'vitest';
import type { DbUser } from '~/api/schema';
import { formOf, limitsText, patchOf, scopeText, statusText } from './model';
import { scopeOf } from './scopes';

const user: DbUser = {
  name: 'web',
  access: 'read-write',
  databases: ['shop'],
  keys: [],
  disabled: false,
  created_at: '2026-01-01T00:00:00Z',
  connection_limit: 5,
  statement_timeout_ms: 1500,
};

it('sends only what was edited, and 0 for a limit that was removed', () => {
  const form = formOf(user);
  expect(patchOf(user, form)).toEqual({});
  expect(patchOf(user, { ...form, connections: '', timeoutSeconds: 0.25 })).toEqual({
    connection_limit: 0,
    statement_timeout_ms: 250,
  });
  expect(patchOf(user, { ...form, access: 'replication' })).toEqual({
    access: 'replication',
    databases: [],
  });
});

it('sends an access level for an imported user only if one was chosen', () => {
  const imported: DbUser = { ...user, access: 'owner', databases: [], keeps_grants: true };
  const form = formOf(imported);
  expect(patchOf(imported, { ...form, connections: 9 })).toEqual({ connection_limit: 9 });
  expect(patchOf(imported, { ...form, keepsGrants: false })).toEqual({ access: 'owner' });
});

it('sends an expiry only if it was edited, and does not call an expired user disabled', () => {
  const expiring: DbUser = { ...user, expires_at: '2030-01-31T18:00:30.5Z' };
  expect(patchOf(expiring, formOf(expiring))).toEqual({});
  expect(patchOf(expiring, { ...formOf(expiring), expires: '' })).toEqual({ expires: 'never' });
  expect(patchOf(user, formOf(expiring))).toEqual({ expires: '2030-01-31T18:00:00.000Z' });
  expect(['2030-01-01', '2030-02-01'].map((day) => statusText(expiring, Date.parse(day)))).toEqual([
    'Enabled',
    'Expired, not disabled yet',
  ]);
});

it('names the limits that a user has', () => {
  expect(limitsText(user)).toBe('5 connections, 1.5 s per statement');
  expect(limitsText({ ...user, connection_limit: null, statement_timeout_ms: 0 })).toBe('None');
});

it('names the scope of a user in the words of its engine', () => {
  const text = (family: string, part: Partial<DbUser>) =>
    scopeText({ ...user, databases: [], ...part }, scopeOf({ client_family: family }));
  expect(['postgres', 'redis', 'kafka', 'rabbitmq'].map((family) => text(family, {}))).toEqual([
    'All databases',
    'All keys',
    'All topics',
    'All virtual hosts',
  ]);
  expect(text('rabbitmq', { databases: ['/', 'jobs'] })).toBe('/, jobs');
  expect(patchOf(user, { ...formOf(user), databases: ['/', ''] })).toEqual({ databases: ['/'] });
});
