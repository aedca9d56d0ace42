/**
 * The tabs of a browser share one session. A tab that signs in or out notifies the others, so that
 * they need not wait for their next request to find out.
 */
export type SessionEvent = 'in' | 'out';

const CHANNEL = 'mainstay-session';
/** Identifies this tab, so that it ignores its own messages. */
const thisTab: string = crypto.randomUUID();

export function broadcastSession(event: SessionEvent, sender = thisTab) {
  const channel = new BroadcastChannel(CHANNEL);
  channel.postMessage({ event, sender });
  channel.close();
}

/** Calls `listener` when another tab signs in or out, and returns a function that unsubscribes. */
export function onSessionChange(listener: (event: SessionEvent) => void): () => void {
  const channel = new BroadcastChannel(CHANNEL);
  channel.addEventListener(
    'message',
    ({ data }: MessageEvent<{ event?: unknown; sender?: unknown } | undefined>) => {
      const { event, sender } = data ?? {};
      if (sender !== thisTab && (event === 'in' || event === 'out')) listener(event);
    },
  );
  return () => channel.close();
}
