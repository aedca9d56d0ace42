import { IconBan, IconCircleCheck, IconCircleX } from '@tabler/icons-react';
import type { AuditEntry } from '~/api/schema';
import type { Look } from '~/shared/lib/statuses';
import { lookOf } from '~/shared/lib/statuses';
import { endOfDay } from '~/shared/lib/time';
import type { AuditSearch } from './search';

/** Returns the badge of an entry's result. A refusal stands out most, because somebody tried what was not allowed. */
export function resultLook(result: string): Look {
  if (result === 'done') return { word: 'Done', tone: 'idle', icon: IconCircleCheck };
  if (result === 'refused') return { word: 'Refused', tone: 'bad', icon: IconBan };
  if (result === 'failed') return { word: 'Failed', tone: 'warn', icon: IconCircleX };
  return lookOf('operation', result);
}

/** Actions whose names do not read well as words. */
const actions: Record<string, string> = {
  deleteEarlierControlPlaneBackups: 'Delete Mainstay’s earlier backups',
  forceCancelOperation: 'Interrupt operation',
  listChangedRows: 'View rows of a change',
  rebuildCoordination: 'Rebuild etcd',
  retireStorage: 'Retire lost storage',
  scheduleRehearsals: 'Schedule recovery rehearsals',
  startClusterEmpty: 'Start cluster without data',
  startRehearsal: 'Start recovery rehearsal',
  takeOver: 'Take over as control plane',
  useStorage: 'Add storage to cluster',
};

/** Turns the name of an API action into a title: `setSchedule` becomes "Set schedule". */
export function actionTitle(action: string): string {
  if (Object.hasOwn(actions, action)) return actions[action] ?? action;
  const words = action
    .replace(/([a-z0-9])([A-Z])/g, '$1 $2')
    .replaceAll('_', ' ')
    .toLowerCase()
    .replace(/\bsso\b/, 'SSO')
    .replace(/^patch /, 'change ')
    .replace(/^drill /, 'test a restore of a ')
    .replace(/ me$/, ' profile')
    .replace('notifier', 'notification channel')
    .replace(' db ', ' database ');
  return words.charAt(0).toUpperCase() + words.slice(1);
}

/** The title of an entry. A request that only counts has the same action as one that writes. */
export function entryTitle(entry: { action: string; changes?: Record<string, unknown> }): string {
  if (entry.changes?.['count_only'] !== true) return actionTitle(entry.action);
  return entry.action === 'undoChange' ? 'Count undo of a change' : 'Count missing rows';
}

export const objectKindTitle = (kind: string): string =>
  kind === 'notifier' ? 'notification channel' : kind.replaceAll('_', ' ');

/** Turns the filter's dates, in the browser's time zone, into the API's timestamps. The day `until` is included. */
export function span(s: Pick<AuditSearch, 'from' | 'until'>): { since?: string; until?: string } {
  return {
    ...(s.from ? { since: new Date(`${s.from}T00:00:00`).toISOString() } : {}),
    ...(s.until ? { until: endOfDay(s.until).toISOString() } : {}),
  };
}

export interface Piece {
  name: string;
  text: string;
}

/** The parts of an entry's detail. The message comes first, as it says why a request failed. */
export function pieces({ detail_parts: parts = {} }: Pick<AuditEntry, 'detail_parts'>): Piece[] {
  const all = Object.entries<unknown>(parts).map(([name, value]) => ({
    name,
    text: typeof value === 'string' ? value : JSON.stringify(value, null, 2),
  }));
  return all.toSorted((a, b) => Number(b.name === 'message') - Number(a.name === 'message'));
}
