import type { Cluster } from '~/api/schema';
import type { Tone } from '~/shared/lib/statuses';

/** The next step towards an off-site restore point. */
export type OffsiteRemedy =
  | { what: 'add_storage' | 'save_kit' | 'wait' | 'check_storage' }
  | { what: 'back_up'; storage: string };

/** Whether the cluster should have an off-site backup. A staging copy needs none, because it gets its data from another cluster. */
export const needsOffsite = (c: Cluster): boolean =>
  !c.copy && c.status !== 'deleted' && c.status !== 'deleting';

export const isOffsiteBehind = (c: Cluster): boolean =>
  (c.alerts ?? []).some((a) => a.kind === 'offsite_behind' && a.state !== 'cleared');

export const offsiteTone = (c: Cluster): Tone =>
  c.offsite?.to && !isOffsiteBehind(c) ? 'good' : 'warn';

/** Whether the off-site restore point has to be polled. Uploads and saved recovery kits change it, and neither causes an event. */
export const mayOffsiteMove = (c: Cluster): boolean =>
  needsOffsite(c) && c.offsite?.obstacle !== 'no_storage';

/** `offsite` are the project's off-site storages that take backups, oldest first. One that the cluster already uses is preferred. */
export function offsiteRemedy(c: Cluster, offsite: readonly string[]): OffsiteRemedy | undefined {
  switch (c.offsite?.obstacle) {
    case 'no_storage':
      return { what: 'add_storage' };
    case 'no_backup': {
      const storage = offsite.find((name) => c.storages?.includes(name)) ?? offsite[0];
      return storage ? { what: 'back_up', storage } : { what: 'add_storage' };
    }
    case 'kit_not_saved':
      return { what: 'save_kit' };
    case 'own_backup_missing':
      return { what: 'wait' };
    case 'storage_unreachable':
      return { what: 'check_storage' };
    default:
      return undefined;
  }
}
