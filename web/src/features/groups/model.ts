import type { Group, GroupBackup } from '~/api/schema';
import { parse } from '~/shared/lib/time';

/** A group backup has one part, a cluster's backup, for each member. `there` means that the part is completed. */
export type PartState = 'there' | 'missing' | 'running' | 'failed';

/** A group backup on the time axis. */
export interface Point {
  backup: GroupBackup;
  at: number;
  /** Its position on the axis, from 0 (left) to 1 (now). */
  place: number;
  /** Whether all parts exist and are verified, so that the group can be restored. */
  whole: boolean;
}

/** The time axis of the chart that has a lane for each member. It begins at the time `from`. */
export interface Lanes {
  from: number;
  points: Point[];
}

/** Returns the state of a member's part in a group backup. A part that was cancelled, deleted or never made is `missing`. */
export function partOf(b: GroupBackup, cluster: string): PartState {
  const part = b.parts.find((p) => p.cluster === cluster);
  const status = part?.backup?.status;
  if (status === 'completed') return 'there';
  if (status === 'running' || (b.status === 'running' && part)) return 'running';
  return (status === 'failed' && !b.cancelled) || status === 'partial' ? 'failed' : 'missing';
}

/** Places group backups on an axis that ends now. The axis spans at least an hour, plus 5 % of room at the left. */
export function lanesOf(backups: readonly GroupBackup[], now: number): Lanes {
  const dated = backups
    .map((backup) => ({ backup, at: parse(backup.created_at) ?? now }))
    .toSorted((a, b) => a.at - b.at);
  const span = Math.max(now - (dated[0]?.at ?? now), 3_600_000) * 1.05;
  const from = now - span;
  return {
    from,
    points: dated.map((d) => ({
      ...d,
      place: Math.min(1, Math.max(0, (d.at - from) / span)),
      whole: d.backup.restorable,
    })),
  };
}

export const newestWhole = (backups: readonly GroupBackup[]): GroupBackup | undefined =>
  backups
    .filter((b) => b.restorable)
    .toSorted((a, b) => b.created_at.localeCompare(a.created_at))[0];

/** Returns what is wrong with a group backup although it can be restored, or `undefined`. */
export function flawOf(b: GroupBackup): string | undefined {
  const suspicious = b.parts.filter((p) => p.backup?.proof === 'suspicious').map((p) => p.cluster);
  if (suspicious.length > 0) return `the backup of ${suspicious.join(', ')} is suspicious`;
  return b.parts.some((p) => p.backup?.status === 'partial')
    ? 'not every storage has a copy'
    : undefined;
}

/** Counts the completed parts, such as "2 of 3 parts". */
export function partsText(b: GroupBackup): string {
  const there = b.parts.filter((p) => p.backup?.status === 'completed').length;
  return `${there} of ${b.parts.length} ${b.parts.length === 1 ? 'part' : 'parts'}`;
}

export function deletedMembersText({
  members,
  size,
}: Pick<Group, 'members' | 'size'>): string | undefined {
  const deleted = size - members.length;
  if (deleted <= 0) return undefined;
  return `${deleted} of ${size} members ${deleted === 1 ? 'was' : 'were'} deleted, so the group cannot be backed up. Edit its members, or delete the group.`;
}

export const membersFault = (members: readonly string[]): string | undefined =>
  members.length < 2 ? 'Choose at least two clusters.' : undefined;

/** Describes a change of members, such as "search is added; cache is removed". Returns `undefined` if nothing changes. */
export function membersChange(
  before: readonly string[],
  after: readonly string[],
): string | undefined {
  const clause = (names: readonly string[], one: string, many: string) =>
    names.length > 0 ? [`${names.join(', ')} ${names.length === 1 ? one : many}`] : [];
  const text = [
    ...clause(
      after.filter((n) => !before.includes(n)),
      'is added',
      'are added',
    ),
    ...clause(
      before.filter((n) => !after.includes(n)),
      'is removed',
      'are removed',
    ),
  ].join('; ');
  return text || undefined;
}

/** Validates the suffix for the names of the new clusters that a restore of the group creates. */
export function suffixFault(
  suffix: string,
  members: readonly string[],
  taken: readonly string[],
): string | undefined {
  if (!/^[a-z0-9-]{1,20}$/.test(suffix) || suffix.endsWith('-'))
    return 'Use up to 20 characters: a-z, 0-9 and -, not ending with -.';
  const clash = members.map((m) => `${m}-${suffix}`).find((n) => taken.includes(n));
  return clash ? `The name ${clash} is taken. Choose another suffix.` : undefined;
}
