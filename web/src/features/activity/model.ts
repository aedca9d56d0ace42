import { entryOf } from '~/api/enums';
import type { ClusterEvent } from '~/api/schema';
import type { ServerText } from '~/shared/lib/messages';
import { lookOf, type Tone } from '~/shared/lib/statuses';

const tones: Record<string, Tone> = {
  open: 'warn',
  raised: 'idle',
  cleared: 'good',
  recovered: 'warn',
  killed: 'warn',
  closed: 'warn',
};

/** An event as a line. The server's sentence says what happened, and why if it failed. */
export function eventLine(e: ClusterEvent): { tone: Tone; message: ServerText } {
  const tone =
    e.noun === 'operation'
      ? lookOf('operation', e.status).tone
      : (entryOf(tones, e.status) ?? 'unknown');
  return { tone, message: { text: e.sentence, actions: e.actions } };
}
