import { valueName } from '~/api/enums';
import type { Cluster } from '~/api/schema';
import { plainText } from './messages';
import { duration, moment, parse, type Clock } from './time';
import type { Tone } from './statuses';

/** The details that the texts quote. */
export interface Context {
  alerts?: Cluster['alerts'];
  /** When a node of the cluster last answered, in ms since 1970. */
  heardAt?: number;
  deleted?: boolean;
}

/** A status sentence with its tone, and the recommended next step if there is one. */
export interface RecoveryStatus {
  tone: Tone;
  text: string;
  next?: 'back_up' | 'test_restore';
}

/** Puts the server's judgement of a cluster's restore point into words, with times in the reader's zone. */
export function describeRecovery(
  summary: Cluster['recoverability'],
  now: number,
  { alerts = [], heardAt, deleted }: Context = {},
  clock: Clock = {},
): RecoveryStatus {
  const time = (at?: string | null) => moment(parse(at) ?? now, now, clock);
  const point = time(summary.to) + (summary.contents ? ` (${summary.contents})` : '');
  const start = `The latest restore point is ${point}. ${describeCopies(summary)}`;
  const testDuration = duration(summary.last_drill_seconds ?? 0);
  switch (summary.state) {
    case 'no_good_backup':
      return deleted
        ? { tone: 'bad', text: 'No good backup is left.' }
        : {
            tone: 'bad',
            text: 'No good backup, so the cluster cannot be restored.',
            next: 'back_up',
          };
    case 'not_needed':
      return {
        tone: 'idle',
        text: 'This staging copy has no backup. It needs one only if you want to keep changes made in it.',
      };
    case 'no_backup_yet':
      return { tone: 'idle', text: 'No backup yet.', next: 'back_up' };
    case 'unreachable': {
      const since = heardAt === undefined ? '' : ` for ${duration((now - heardAt) / 1000)}`;
      return {
        tone: 'unknown',
        text: `The latest restore point is ${point}. Mainstay has not reached the cluster${since}.`,
      };
    }
    case 'backups_failing': {
      const alert =
        alerts.find(({ kind }) => kind === 'backup_overdue') ??
        alerts.find(({ kind }) => kind === 'backup_failed');
      const reason = alert ? plainText(alert.sentence, alert.actions) : 'new backups fail';
      return {
        tone: 'bad',
        text: `The latest restore point is still ${point}: ${asClause(reason)}`,
      };
    }
    case 'unverified':
      return { tone: 'warn', text: `${start}.` };
    case 'untestable':
      return {
        tone: 'idle',
        text: `${start}. Restore tests are not available for attached clusters.`,
      };
    case 'test_failed':
      return { tone: 'warn', text: `${start}; the last restore or restore test failed.` };
    case 'untested':
      return { tone: 'warn', text: `${start}; restore not tested yet.`, next: 'test_restore' };
    case 'test_outdated':
      return {
        tone: 'warn',
        text: `${start}; restore last tested ${time(summary.last_drill_at)}, in ${testDuration}.`,
        next: 'test_restore',
      };
    case 'good':
      return { tone: 'good', text: `${start}; restore tested in ${testDuration}.` };
    default:
      return {
        tone: 'unknown',
        text: `${valueName(summary.state ?? 'unknown')}. ${plainText(summary.sentence)}`,
      };
  }
}

function describeCopies({ copies, copies_verified: verified }: Cluster['recoverability']): string {
  if (copies === 1 && verified === 1) return 'Backup verified';
  return `${verified} of ${copies} ${copies === 1 ? 'copy' : 'copies'} verified`;
}

/** Makes a sentence fit after a colon: with a lowercase start and a full stop. */
function asClause(sentence: string): string {
  const text = sentence.endsWith('.') ? sentence : `${sentence}.`;
  return text.charAt(0).toLowerCase() + text.slice(1);
}
