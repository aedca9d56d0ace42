import type { QueryClient } from '@tanstack/react-query';
import { api } from './client';
import {
  connection,
  recordContact,
  recordStreamState,
  setConnection,
  subscribeConnection,
} from './connection';
import {
  mergeChanges,
  refetchOlderThan,
  refetchStreamed,
  resetProject,
  type Change,
} from './merge';
import { readEvents } from './sse';

/** The wait after each failure in a row. The last one repeats. */
const BACK_OFF_SECONDS = [1, 2, 4, 8, 15];
const BATCH_MS = 100;
/** A stream that is silent for this long is dropped. The server sends something at least every 5 s. */
const SILENCE_MS = 12_000;
const PROBE_TIMEOUT_MS = 5000;

/**
 * What the tab that reads the stream passes on to itself and the other tabs. With `live`, the
 * receiver gets every change after `version`. After `reset`, all data must be fetched again.
 */
type TabMessage =
  | { kind: 'changes'; changes: Change[] }
  | { kind: 'live'; version: number }
  | { kind: 'reset' | 'polling' | 'lost' | 'signed_out' };

type Broadcast = (message: TabMessage) => void;

/** Ends the current wait between two attempts to connect, if there is one. */
let endPause: (() => void) | undefined;

/** Tries to connect at once, without waiting for the end of the back-off. */
export function reconnect() {
  endPause?.();
}

/**
 * Keeps the project's cached queries up to date from the server's event stream, and returns a function that stops this. All tabs
 * share one stream, because HTTP/1.1 allows only six connections to a server: the tab that holds the lock reads it, and broadcasts
 * each message to the others. A new tab sends `joined` to learn the state of the stream.
 */
export function follow(client: QueryClient, project: string): () => void {
  const stop = new AbortController();
  const name = `mainstay-events-${project}`;
  const channel = new BroadcastChannel(name);
  const batch = new ChangeBatch(client, project);
  // This tab has received every change up to this version, or has fetched its data again.
  let completeUntil = 0;
  const receive = (message: TabMessage) => {
    switch (message.kind) {
      case 'changes':
        batch.add(message.changes);
        if (completeUntil > 0) completeUntil = message.changes.at(-1)?.version ?? completeUntil;
        return;
      case 'live':
        if (message.version !== completeUntil) refetchOlderThan(client, project, message.version);
        completeUntil = message.version;
        return recordStreamState('live');
      case 'reset':
        return resetProject(client, project);
      case 'signed_out':
        return setConnection({ signedOut: true });
      default:
        return recordStreamState(message.kind);
    }
  };
  // Only the tab that reads the stream has a state. It is never `signed_out`, as the new tab may just have signed in.
  let streamState: 'live' | 'polling' | 'lost' | undefined;
  const broadcast = (message: TabMessage) => {
    if (message.kind === 'signed_out') streamState = undefined;
    else if (message.kind !== 'changes' && message.kind !== 'reset') streamState = message.kind;
    receive(message);
    channel.postMessage(message);
  };
  channel.addEventListener('message', ({ data }: MessageEvent<TabMessage | { kind: 'joined' }>) => {
    if (data.kind !== 'joined') receive(data);
    else if (streamState) channel.postMessage({ kind: streamState, version: completeUntil });
  });
  channel.postMessage({ kind: 'joined' });
  const stopWatchingLink = refetchWhenPollingStarts(client, project);
  const read = () => readUntilStopped(project, broadcast, stop.signal);
  // A browser without locks has a stream for each tab.
  const reading = navigator.locks?.request(name, { signal: stop.signal }, read) ?? read();
  reading.catch(() => undefined);
  return () => {
    stop.abort();
    channel.close();
    batch.stop();
    stopWatchingLink();
  };
}

/** A query chooses its polling interval after each response, so it needs one request to start polling. */
function refetchWhenPollingStarts(client: QueryClient, project: string) {
  let previous = connection().link;
  return subscribeConnection(() => {
    const { link } = connection();
    const hasStarted = link === 'polling' && previous !== 'polling';
    previous = link;
    if (hasStarted) refetchStreamed(client, [project]);
  });
}

/** Reads the stream until `signal` aborts, and connects again after each failure. */
async function readUntilStopped(project: string, broadcast: Broadcast, signal: AbortSignal) {
  const position: StreamPosition = { failures: 0 };
  while (!signal.aborted) {
    const end = await readStream(project, position, broadcast, signal);
    // Most interruptions end with the next attempt. If not, a proxy may block only the stream.
    const canPoll = end === 'lost' && position.failures > 0 && (await doesServerAnswer(signal));
    if (signal.aborted) return;
    broadcast({ kind: canPoll ? 'polling' : end });
    const seconds = BACK_OFF_SECONDS[position.failures] ?? Math.max(...BACK_OFF_SECONDS);
    const waitMs = seconds * 1000 * (0.8 + Math.random() * 0.4);
    position.failures += 1;
    setConnection({ retryAt: Date.now() + waitMs });
    await pause(waitMs, signal);
    if (end === 'signed_out') await waitForSession(signal);
  }
}

/** Waits until the user has signed in again, without asking the server. */
async function waitForSession(signal: AbortSignal) {
  while (connection().signedOut && !signal.aborted) await pause(1000, signal);
}

function doesServerAnswer(stop: AbortSignal): Promise<boolean> {
  const signal = AbortSignal.any([stop, AbortSignal.timeout(PROBE_TIMEOUT_MS)]);
  return api.GET('/api/v1/me', { params: { query: {} }, signal }).then(
    () => true,
    () => false,
  );
}

/** What one connection of the stream passes on to the next. */
interface StreamPosition {
  lastEventId?: string;
  /** How many connections have ended since the last event. */
  failures: number;
}

/** Reads one connection of the stream, advances `position`, and returns why the connection ended. */
async function readStream(
  project: string,
  position: StreamPosition,
  broadcast: Broadcast,
  stop: AbortSignal,
): Promise<'lost' | 'signed_out'> {
  const silence = new AbortController();
  let timer = setTimeout(() => silence.abort(), SILENCE_MS);
  const onChunk = () => {
    clearTimeout(timer);
    timer = setTimeout(() => silence.abort(), SILENCE_MS);
  };
  try {
    const headers: Record<string, string> = { accept: 'text/event-stream' };
    if (position.lastEventId) headers['last-event-id'] = position.lastEventId;
    const url = `/api/v1/events?project=${encodeURIComponent(project)}`;
    const response = await fetch(url, { headers, signal: AbortSignal.any([stop, silence.signal]) });
    if (response.status === 401) return 'signed_out';
    if (!response.ok || !response.body) return 'lost';
    for await (const { id, event, data } of readEvents(response.body, onChunk)) {
      position.lastEventId = id ?? position.lastEventId;
      position.failures = 0;
      if (event === 'message')
        broadcast({ kind: 'changes', changes: [JSON.parse(data) as Change] });
      else if (event === 'reset') broadcast({ kind: 'reset' });
      else if (event === 'hello')
        broadcast({ kind: 'live', version: (JSON.parse(data) as { version: number }).version });
      recordContact();
    }
    return 'lost';
  } catch {
    return 'lost';
  } finally {
    clearTimeout(timer);
  }
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', done);
      endPause = undefined;
      resolve();
    };
    const timer = setTimeout(done, ms);
    signal.addEventListener('abort', done);
    endPause = done;
  });
}

/** Collects changes for `BATCH_MS`, and merges the last one of each object. A hidden tab keeps them until it is visible again. */
class ChangeBatch {
  private readonly waiting = new Map<string, Change>();
  private timer: ReturnType<typeof setTimeout> | undefined;
  private readonly client: QueryClient;
  private readonly project: string;

  constructor(client: QueryClient, project: string) {
    this.client = client;
    this.project = project;
    document.addEventListener('visibilitychange', this.flush);
  }

  add(changes: Change[]) {
    for (const change of changes) this.waiting.set(`${change.noun} ${change.id}`, change);
    this.timer ??= setTimeout(this.flush, BATCH_MS);
  }

  flush = () => {
    this.timer = undefined;
    if (document.hidden) return;
    mergeChanges(this.client, this.project, this.waiting.values());
    this.waiting.clear();
  };

  stop() {
    clearTimeout(this.timer);
    document.removeEventListener('visibilitychange', this.flush);
  }
}
