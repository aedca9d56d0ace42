import type { QueryClient } from '@tanstack/react-query';
import { connection, heard, lost, setConnection, setMode } from './connection';
import { apply, type Change } from './merge';
import { read } from './sse';

/** The wait after each failure in a row. The last one repeats. */
const BACK_OFF_SECONDS = [1, 2, 4, 8, 15];
const GATHER_MS = 100;
/** A stream that is silent for this long is dropped. The server sends something at least every 15 s. */
const SILENCE_MS = 35_000;

/** What the tab that reads the stream passes on to itself and the other tabs. After `reset`, all data must be fetched again. */
type TabMessage =
  | { kind: 'changes'; changes: Change[] }
  | { kind: 'reset' }
  | { kind: 'link'; link: 'live' | 'polling' | 'lost' | 'signed_out' };

export interface Measurement {
  cluster?: string;
  node?: string;
  [name: string]: unknown;
}

const watchers = new Set<(m: Measurement) => void>();

/** Calls `watch` with each measurement, and returns a function that unsubscribes. Measurements do not go into the query cache. */
export function onMeasurement(watch: (m: Measurement) => void) {
  watchers.add(watch);
  return () => watchers.delete(watch);
}

/** Ends the current wait between two attempts to connect, if there is one. */
let endPause: (() => void) | undefined;

/** Tries to connect at once, without waiting for the end of the back-off. */
export function reconnect() {
  endPause?.();
}

/**
 * Keeps the project's cached queries up to date from the server's event stream, and returns a function that stops this. All tabs
 * share one stream, because HTTP/1.1 allows only six connections to a server: the tab that holds the lock reads it, and broadcasts
 * each message to the others. A new tab sends `who` to learn the state of the link.
 */
export function follow(client: QueryClient, project: string): () => void {
  const stop = new AbortController();
  const channel = new BroadcastChannel(`mainstay-events-${project}`);
  const gatherer = new Gatherer(client, project);
  const hear = (told: TabMessage) => {
    if (told.kind === 'changes') gatherer.add(told.changes);
    else if (told.kind === 'reset') void client.invalidateQueries({ queryKey: [project] });
    else updateLink(client, project, told.link);
  };
  // Only the tab that reads the stream has one. It is never `signed_out`, as the tab that asks may just have signed in.
  let lastLink: TabMessage | undefined;
  const tell = (told: TabMessage) => {
    if (told.kind === 'link') lastLink = told.link === 'signed_out' ? undefined : told;
    hear(told);
    channel.postMessage(told);
  };
  channel.addEventListener('message', (event: MessageEvent<TabMessage | { kind: 'who' }>) => {
    if (event.data.kind === 'who') {
      if (lastLink) channel.postMessage(lastLink);
      return;
    }
    hear(event.data);
  });
  channel.postMessage({ kind: 'who' });
  const lead = () => listen(project, tell, stop.signal);
  // A browser without locks has a stream for each tab.
  const led = navigator.locks
    ? navigator.locks.request(`mainstay-events-${project}`, { signal: stop.signal }, lead)
    : lead();
  led.catch(() => undefined);
  return () => {
    stop.abort();
    channel.close();
    gatherer.stop();
  };
}

function updateLink(
  client: QueryClient,
  project: string,
  link: 'live' | 'polling' | 'lost' | 'signed_out',
) {
  if (link === 'signed_out') setConnection({ signedOut: true });
  else if (link === 'lost') lost();
  else {
    const was = connection();
    setMode(link);
    // Changes may have been missed while the link was in another state, so everything is fetched again.
    if (was.link !== link && was.link !== 'connecting')
      void client.invalidateQueries({ queryKey: [project] });
  }
}

/** Reads the stream until `signal` aborts, and connects again after each failure. If the server has no stream, it retries every minute. */
async function listen(project: string, tell: (told: TabMessage) => void, signal: AbortSignal) {
  let lastEventId: string | undefined;
  for (let failures = 0; !signal.aborted;) {
    const end = await readStream(project, lastEventId, tell, signal, (id) => {
      lastEventId = id;
      failures = 0;
    });
    if (signal.aborted) return;
    if (end === 'absent') {
      tell({ kind: 'link', link: 'polling' });
      await pause(60_000, signal);
      continue;
    }
    tell({ kind: 'link', link: end === 'signed_out' ? 'signed_out' : 'lost' });
    const wait =
      (BACK_OFF_SECONDS[Math.min(failures, BACK_OFF_SECONDS.length - 1)] ?? 15) *
      1000 *
      (0.8 + Math.random() * 0.4);
    failures += 1;
    setConnection({ retryAt: Date.now() + wait });
    await pause(wait, signal);
  }
}

type End = 'closed' | 'absent' | 'signed_out' | 'failed';

/**
 * Reads one connection of the stream, starting after `lastEventId`, and returns why it ended. It calls `onReceived` with the newest
 * event ID when the stream opens and for each event.
 */
async function readStream(
  project: string,
  lastEventId: string | undefined,
  tell: (told: TabMessage) => void,
  signal: AbortSignal,
  onReceived: (id?: string) => void,
): Promise<End> {
  const silence = new AbortController();
  const both = AbortSignal.any([signal, silence.signal]);
  let timer = setTimeout(() => silence.abort(), SILENCE_MS);
  const onActivity = () => {
    clearTimeout(timer);
    timer = setTimeout(() => silence.abort(), SILENCE_MS);
    heard();
  };
  try {
    const headers: Record<string, string> = { accept: 'text/event-stream' };
    if (lastEventId) headers['last-event-id'] = lastEventId;
    const response = await fetch(`/api/v1/events?project=${encodeURIComponent(project)}`, {
      headers,
      signal: both,
    });
    if (response.status === 401) return 'signed_out';
    if (response.status === 404) return 'absent';
    if (!response.ok || !response.body) return 'failed';
    onActivity();
    onReceived(lastEventId);
    tell({ kind: 'link', link: 'live' });
    for await (const message of read(response.body, onActivity)) {
      onReceived(message.id ?? lastEventId);
      dispatch(message.event, message.data, tell);
    }
    return 'closed';
  } catch {
    return 'failed';
  } finally {
    clearTimeout(timer);
  }
}

function dispatch(event: string, data: string, tell: (told: TabMessage) => void) {
  if (event === 'reset') return tell({ kind: 'reset' });
  if (!data) return;
  const change = JSON.parse(data) as Change;
  if (event !== 'message' || typeof change.noun !== 'string') return;
  tell({ kind: 'changes', changes: [change] });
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

/** Collects changes for `GATHER_MS`, and writes them to the cache together. A hidden tab keeps them until it is visible again. */
class Gatherer {
  private waiting: Change[] = [];
  private timer: ReturnType<typeof setTimeout> | undefined;
  private readonly client: QueryClient;
  private readonly project: string;

  constructor(client: QueryClient, project: string) {
    this.client = client;
    this.project = project;
    document.addEventListener('visibilitychange', this.flush);
  }

  add(changes: Change[]) {
    for (const change of changes) {
      if (change.noun === 'measurements')
        for (const tell of watchers) tell(change.object as Measurement);
      else this.waiting.push(change);
    }
    this.timer ??= setTimeout(this.flush, GATHER_MS);
  }

  flush = () => {
    this.timer = undefined;
    if (document.hidden || this.waiting.length === 0) return;
    const changes = this.waiting;
    this.waiting = [];
    apply(this.client, this.project, changes);
  };

  stop() {
    clearTimeout(this.timer);
    document.removeEventListener('visibilitychange', this.flush);
  }
}
