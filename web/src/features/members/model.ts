import type { Role } from '~/api/schema';

export const roles: readonly Role[] = ['viewer', 'operator', 'admin', 'owner'];

/** What a role may, each with what those before it may. */
export const mayDo: readonly { what: string; from: Role }[] = [
  { what: 'View clusters, backups and alerts, but not secrets', from: 'viewer' },
  {
    what: 'Back up, test restores, restore to new clusters, start and restart clusters',
    from: 'operator',
  },
  {
    what: 'Create and change clusters; replace their data with a backup; view passwords and the audit log',
    from: 'admin',
  },
  { what: 'Delete clusters; manage members, storages, tokens and recovery keys', from: 'owner' },
];
