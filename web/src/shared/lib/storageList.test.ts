import { expect, it } from 'vitest';
import type { Storage } from '~/api/schema';
import { offsiteNames, storagesUnlessDefault } from './storageList';

const storage = (id: string, name: string, more: Partial<Storage> = {}) =>
  ({ id, name, offsite: true, rekeyed: false, ...more }) as Storage;

it('lists the off-site storages that take backups, oldest first', () => {
  const all = [
    storage('st_5', 'apac'),
    storage('st_4', 'cloud'),
    storage('st_3', 'past', { as_of: '2026-11-20T13:00:00Z' }),
    storage('st_2', 'old', { rekeyed: true }),
    storage('st_1', 'local', { offsite: false }),
  ];
  expect(offsiteNames(all)).toEqual(['cloud', 'apac']);
});

it('names storages only if they differ from the default', () => {
  expect(storagesUnlessDefault(['cloud', 'local'], ['local', 'cloud'])).toEqual({});
  expect(storagesUnlessDefault(['local'], ['local', 'cloud'])).toEqual({ storages: ['local'] });
  expect(storagesUnlessDefault(['local', 'nas'], ['local', 'cloud'])).toEqual({
    storages: ['local', 'nas'],
  });
});
