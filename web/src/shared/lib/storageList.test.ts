import { expect, it } from 'vitest';
import type { Storage } from '~/api/schema';
import {
  defaultStorages,
  offsiteNames,
  sharedStorages,
  storagesUnlessDefault,
} from './storageList';

const storage = (id: string, name: string, more: Partial<Storage> = {}) =>
  ({ id, name, offsite: true, rekeyed: false, ...more }) as Storage;

it('gives a new cluster local and the oldest off-site storage that takes backups', () => {
  const all = [
    storage('st_5', 'apac'),
    storage('st_4', 'cloud'),
    storage('st_3', 'past', { as_of: '2026-11-20T13:00:00Z' }),
    storage('st_2', 'old', { rekeyed: true }),
    storage('st_1', 'local', { offsite: false }),
  ];
  expect(offsiteNames(all)).toEqual(['cloud', 'apac']);
  expect(defaultStorages(offsiteNames(all))).toEqual(['local', 'cloud']);
  expect(defaultStorages([])).toEqual(['local']);
});

it('finds the storages that all members of a group use', () => {
  expect(
    sharedStorages([{ storages: ['local', 'cloud'] }, { storages: ['cloud', 'nas'] }]),
  ).toEqual(['cloud']);
  expect(sharedStorages([{ storages: ['cloud'] }, { storages: ['nas'] }])).toEqual(['local']);
  expect(sharedStorages([])).toEqual(['local']);
});

it('names storages only if they differ from the default', () => {
  expect(storagesUnlessDefault(['cloud', 'local'], ['local', 'cloud'])).toEqual({});
  expect(storagesUnlessDefault(['local'], ['local', 'cloud'])).toEqual({ storages: ['local'] });
  expect(storagesUnlessDefault(['local', 'nas'], ['local', 'cloud'])).toEqual({
    storages: ['local', 'nas'],
  });
});
