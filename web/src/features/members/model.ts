import type { Member, Role } from '~/api/schema';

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

/** Somebody has to be left who can do everything. */
export function lastOwner(
  members: readonly Member[],
  m: Member,
  project: string,
): string | undefined {
  const owners = members.filter((x) => x.role === 'owner' && !x.disabled);
  return m.role === 'owner' && owners.length === 1 && owners[0]?.id === m.id
    ? `${project} needs an owner. Make another member an owner first.`
    : undefined;
}
