import type { DbAccess, DbUser, ReplicationSlot } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';

/** What each level allows, with tables and with keys. */
export const accesses: Record<DbAccess, { title: string; tables: string; keys: string }> = {
  'read-only': { title: 'Read-only', tables: 'Reads all tables, including later ones.', keys: 'Reads keys.' },
  'read-write': { title: 'Read-write', tables: 'Also inserts, updates and deletes rows.', keys: 'Also changes and deletes keys.' },
  owner: { title: 'Owner', tables: 'Also creates and drops tables.', keys: 'Also empties databases, unless limited to key patterns.' },
  replication: { title: 'Replication', tables: 'Reads all data and follows its changes, for change data capture.', keys: 'Reads all keys and follows their changes.' },
};

export const scopeText = (user: DbUser, hasKeys: boolean): string => (hasKeys ? user.keys.join(' ') || 'All keys' : user.databases.join(', ') || 'All databases');

export const slotDatabase = (slot: ReplicationSlot): string => slot.database || 'None (physical slot)';

export const slotState = (slot: ReplicationSlot): string => (slot.lost ? 'Lost: the consumer needs a new slot' : slot.active ? 'Consumer connected' : 'No consumer');

export function retainedText({ retained_bytes: retained, limit_bytes: limit }: ReplicationSlot): string {
  if (typeof retained !== 'number') return 'None';
  return `${engineBytes(retained)}${typeof limit === 'number' ? ` of ${engineBytes(limit)}` : ', no limit'}`;
}
