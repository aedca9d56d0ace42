import { expect, it } from 'vitest';
import type { Cluster, Notifier, Project, Storage } from '~/api/schema';
import { isOpen, stepsOf } from './model';

const local = { kind: 'local', location: '/srv/backups' } as Storage;
const bucket = { kind: 's3', location: 's3://backups', offsite: true } as Storage;

it('is open while a step is known to be, and gone when all are done', () => {
  expect(isOpen(stepsOf({}))).toBe(false);
  expect(isOpen(stepsOf({ clusters: [] }))).toBe(true);
  const all = { clusters: [{} as Cluster], storages: [local, bucket], project: { recovery_key_exported: true } as Project, notifiers: [{ enabled: true } as Notifier] };
  expect(isOpen(stepsOf(all))).toBe(false);
  expect(stepsOf({ ...all, storages: [local] }).find((s) => s.done === false)?.title).toBe('Add off-site backup storage');
  expect(isOpen(stepsOf({ ...all, notifiers: [{ enabled: false } as Notifier] }))).toBe(true);
});
