import { expect, it } from 'vitest';
import { keyFile, keySays, offMachine, recoverCommand } from './model';

const found = (...opens: boolean[]) =>
  ({ items: opens.map((o, n) => ({ opens: o, backups: o ? [{ id: `${n}` }] : [] })) }) as never;

it('calls a key good only when it opens all there is', () => {
  expect(keySays(found(true, true), 'far')).toEqual({
    tone: 'good',
    text: 'The key opens everything in far: 2 backups in 2 repositories.',
  });
  expect(keySays(found(true, false), 'far').tone).toBe('warn');
  expect(keySays(found(false), 'far').tone).toBe('bad');
  expect(keySays(found(), 'far').tone).toBe('unknown');
});

it('neither blames the key for a storage that does not answer, nor counts damaged backups', () => {
  const unread = {
    items: [{ opens: false, unchecked: true, error: 'the storage does not answer', backups: [] }],
  } as never;
  expect(keySays(unread, 'far')).toEqual({
    tone: 'unknown',
    text: 'The key could not be tested on 1 of 1 repository in far. The storage does not answer.',
  });
  const damaged = {
    items: [{ opens: true, backups: [{ error: null }, { error: 'a pack is missing' }] }],
  } as never;
  expect(keySays(damaged, 'far')).toEqual({
    tone: 'warn',
    text: 'The key opens everything in far: 1 backup in 1 repository. Not all backups can be restored. A pack is missing.',
  });
  const unchecked = {
    items: [{ opens: true, backups: [{ error: 'no answer', unchecked: true }] }],
  } as never;
  expect(keySays(unchecked, 'far').tone).toBe('unknown');
  expect(
    keySays({ items: [{ opens: true, error: 'the listing failed', backups: [] }] } as never, 'far')
      .tone,
  ).toBe('warn');
});

it('tells the key of a project from the control-plane key', () => {
  const opening = (cluster: boolean, own: boolean) =>
    ({
      items: [
        { holds: 'cluster', opens: cluster, backups: [] },
        { holds: 'control_plane', opens: own, backups: [] },
      ],
    }) as never;
  expect(keySays(opening(true, false), 'far')).toEqual({
    tone: 'good',
    text: 'The key opens everything in far except Mainstay’s own backups: 0 backups in 1 repository.',
  });
  expect(keySays(opening(false, true), 'far').text).toContain('no backups of clusters');
  expect(keySays(opening(false, false), 'far').tone).toBe('bad');
});

it('writes the command for an empty machine', () => {
  expect(recoverCommand({ kind: 'local', location: '/mnt/my disk', name: 'nas' } as never)).toBe(
    "mainstay recover --key FILE --from '/mnt/my disk'",
  );
  expect(
    recoverCommand({ kind: 'borg', location: 'ssh://borg@host/./x', name: 'b' } as never),
  ).toContain('--repository ssh://borg@host/./x');
  expect(offMachine({ kind: 'local' } as never)).toBe(false);
  expect(keyFile('default', 'default')).toBe('default.recovery-key');
  expect(keyFile('shop', 'ann')).toBe('shop-ann.recovery-key');
});
