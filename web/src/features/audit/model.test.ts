import { expect, it } from 'vitest';
import { actorName } from '~/shared/lib/actor';
import { actionTitle, entryTitle, pieces, span } from './model';

it('reads actions and actors as words', () => {
  expect(actionTitle('setSchedule')).toBe('Set schedule');
  expect(['createHostToken', 'joinHost', 'moveNode'].map(actionTitle)).toEqual([
    'Create host token',
    'Join host',
    'Move node',
  ]);
  expect(['addProvider', 'destroyMachine', 'upgradeHosts'].map(actionTitle)).toEqual([
    'Add provider',
    'Destroy machine',
    'Upgrade hosts',
  ]);
  expect(actionTitle('rebuildCoordination')).toBe('Rebuild etcd');
  expect(['patchMe', 'drillBackup', 'addNotifier'].map(actionTitle)).toEqual([
    'Change profile',
    'Test a restore of a backup',
    'Add notification channel',
  ]);
  expect(['useStorage', 'startClusterEmpty'].map(actionTitle)).toEqual([
    'Add storage to cluster',
    'Start cluster without data',
  ]);
  expect(actionTitle('sign_in')).toBe('Sign in');
  expect(actorName('token:administrator')).toBe('administrator (token)');
  expect(actorName('user:ann@example.org')).toBe('ann@example.org');
});

it('shows each part of the detail by its name', () => {
  const asked = { description: 'a } and " {', keep: false };
  const parts = pieces({
    detail_parts: { asked, made: { backup: 'bk_1' }, operation: 'op_1' } as never,
  });
  expect(parts.map((p) => p.name)).toEqual(['asked', 'made', 'operation']);
  expect(JSON.parse(parts[0]!.text)).toEqual(asked);
  expect(parts[2]!.text).toBe('op_1');
});

it('puts the message first, and leaves it as it is', () => {
  const message = 'asked {"zork; operation op_1';
  expect(pieces({ detail_parts: { asked: {}, message } as never })[0]).toEqual({
    name: 'message',
    text: message,
  });
  expect(pieces({})).toEqual([]);
});

it('asks for the days of the reader, the last one whole', () => {
  const { since, until } = span({ from: '2026-11-20', until: '2026-11-20' });
  expect(Date.parse(until!) - Date.parse(since!)).toBe(86_400_000);
  expect(span({})).toEqual({});
});

it('does not call a count of missing rows a change', () => {
  const title = (count_only: boolean) =>
    entryTitle({ action: 'addMissingRows', changes: { count_only } });
  expect([title(true), title(false)]).toEqual(['Count missing rows', 'Add missing rows']);
});

it('does not call the count of an undo an undo', () => {
  const title = (count_only: boolean) =>
    entryTitle({ action: 'undoChange', changes: { count_only } });
  expect([title(true), title(false)]).toEqual(['Count undo of a change', 'Undo change']);
});
