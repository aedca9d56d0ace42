import type { Coordination, EtcdMember } from '~/api/schema';
import type { Tone } from '~/shared/lib/statuses';

/** Good only if all members answer. Having no etcd is no fault. */
export function coordinationTone({
  available,
  members,
}: Pick<Coordination, 'available' | 'members'>): Tone {
  if (members.length === 0) return 'idle';
  if (members.some((m) => m.answers === false)) return available ? 'warn' : 'bad';
  if (members.some((m) => m.answers !== true)) return 'unknown';
  return available ? 'good' : 'warn';
}

export function memberLook({ answers }: EtcdMember): { tone: Tone; text: string } {
  if (answers === true) return { tone: 'good', text: 'answers' };
  return answers === false
    ? { tone: 'bad', text: 'does not answer' }
    : { tone: 'unknown', text: 'not checked yet' };
}
