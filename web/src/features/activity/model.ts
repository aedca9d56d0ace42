import type { ClusterEvent } from '~/api/schema';
import { kindTitle } from '~/shared/lib/kinds';
import { asSentence } from '~/shared/lib/localTimes';
import { lookOf, type Tone } from '~/shared/lib/statuses';
import { duration } from '~/shared/lib/time';

const tones: Record<string, Tone> = { open: 'warn', raised: 'idle', cleared: 'good', recovered: 'warn', killed: 'warn' };

/** An event as a line: operations have their titles, everything else speaks for itself. */
export function eventLine(e: ClusterEvent): { tone: Tone; text: string } {
  if (e.noun !== 'operation') return { tone: tones[e.status] ?? 'unknown', text: asSentence(e.sentence) };
  const look = lookOf('operation', e.status);
  const took = typeof e.seconds === 'number' ? ` in ${duration(e.seconds)}` : '';
  const why = e.status === 'succeeded' ? undefined : e.sentence.split(': ').slice(1).join(': ');
  return { tone: look.tone, text: `${kindTitle(e.kind)}: ${look.word.toLowerCase()}${took}.${why ? ` ${asSentence(why)}` : ''}` };
}
