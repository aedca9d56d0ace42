import type { Action } from '~/api/schema';
import { plainText } from './messages';
import { duration, moment, parse, type Clock } from './time';
import type { Tone } from './statuses';

/** What the server reports about a cluster's latest restore point. A drill is a restore test. */
export interface Facts {
  /** The time of the latest restore point. Absent if there is no good backup. */
  to?: string | null;
  copies: number;
  copies_verified: number;
  last_drill_at?: string | null;
  last_drill_seconds?: number | null;
  contents?: string | null;
  sentence: string;
}

/** The state of the cluster, which can make its restore point worse than it looks. */
export interface Context {
  /** Alerts that hold now, by kind. */
  alerts?: readonly { kind: string; sentence: string; actions?: Action[] }[];
  /** When a node of the cluster last answered, in ms since 1970. */
  heardAt?: number;
  unreachable?: boolean;
  /** Mainstay does not run the cluster, so it cannot test a restore. */
  attached?: boolean;
  deleted?: boolean;
  isStagingCopy?: boolean;
}

/** The recommended next step: back up, run a restore test, look into a problem, or check the storage. */
export type Way = 'back_up' | 'drill' | 'look' | 'check_storage';

/** A status sentence with its tone. */
export interface Said {
  tone: Tone;
  text: string;
  /** The one next step, where there is one. */
  way?: Way;
}

/** A restore test that is older than this gives a warning: a week and one more day. */
const MAX_RESTORE_TEST_AGE = 8 * 24 * 3_600_000;

/**
 * Describes how well a cluster can be restored, with times in the reader's zone. The first case that applies decides, and the tone is good
 * only if none of the problems applies.
 */
export function recoverability(
  facts: Facts,
  now: number,
  context: Context = {},
  clock: Clock = {},
): Said {
  const to = parse(facts.to);
  const alert = (kind: string) => context.alerts?.find((a) => a.kind === kind);
  const backupAlert = alert('backup_overdue') ?? alert('backup_failed');
  if (to === undefined) {
    if (context.deleted) return { tone: 'bad', text: 'No good backup is left.' };
    if (backupAlert || alert('copy_unreadable'))
      return {
        tone: 'bad',
        text: 'No good backup, so the cluster cannot be restored.',
        way: 'back_up',
      };
    if (context.isStagingCopy)
      return {
        tone: 'idle',
        text: 'This staging copy has no backup. It needs one only if you want to keep changes made in it.',
      };
    // It is normal for a new cluster to have no backup.
    return { tone: 'idle', text: 'No backup yet.', way: 'back_up' };
  }
  const point = moment(to, now, clock) + (facts.contents ? ` (${facts.contents})` : '');
  if (context.unreachable && context.heardAt !== undefined) {
    return {
      tone: 'unknown',
      text: `The latest restore point is ${point}. Mainstay has not reached the cluster for ${duration((now - context.heardAt) / 1000)}.`,
      way: 'look',
    };
  }
  if (backupAlert)
    return {
      tone: 'bad',
      text: `The latest restore point is still ${point}: ${asClause(plainText(backupAlert.sentence, backupAlert.actions))}`,
      way: 'look',
    };
  const copies =
    facts.copies === 1 && facts.copies_verified === 1
      ? 'Backup verified'
      : `${facts.copies_verified} of ${facts.copies} ${facts.copies === 1 ? 'copy' : 'copies'} verified`;
  const start = `The latest restore point is ${point}. ${copies}`;
  if (facts.copies_verified < facts.copies) return { tone: 'warn', text: `${start}.`, way: 'look' };
  if (context.attached)
    return {
      tone: 'idle',
      text: `${start}. Restore tests are not available for attached clusters.`,
    };
  const tested = parse(facts.last_drill_at);
  if (alert('drill_failed'))
    return {
      tone: 'warn',
      text: `${start}; the last restore or restore test failed.`,
      way: 'look',
    };
  if (tested === undefined || facts.last_drill_seconds == null)
    return { tone: 'warn', text: `${start}; restore not tested yet.`, way: 'drill' };
  const took = duration(facts.last_drill_seconds);
  if (now - tested > MAX_RESTORE_TEST_AGE)
    return {
      tone: 'warn',
      text: `${start}; restore last tested ${moment(tested, now, clock)}, in ${took}.`,
      way: 'drill',
    };
  return { tone: 'good', text: `${start}; restore tested in ${took}.` };
}

/** Makes a sentence fit after a colon: with a lowercase start and a full stop. */
function asClause(sentence: string): string {
  const text = sentence.endsWith('.') ? sentence : `${sentence}.`;
  return text.charAt(0).toLowerCase() + text.slice(1);
}
