import type { ClusterEvent } from '~/api/schema';
import { asSentence } from '~/shared/lib/localTimes';
import { lookOf, type Tone } from '~/shared/lib/statuses';

const tones: Record<string, Tone> = { open: 'warn', raised: 'idle', cleared: 'good', recovered: 'warn', killed: 'warn' };

/** An event as a line. The server's sentence says what happened, and why if it failed. */
export function eventLine(e: ClusterEvent): { tone: Tone; text: string } {
  const tone = e.noun === 'operation' ? lookOf('operation', e.status).tone : (tones[e.status] ?? 'unknown');
  return { tone, text: asSentence(e.sentence) };
}
