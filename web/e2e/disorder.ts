import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer, request, type IncomingMessage, type ServerResponse } from 'node:http';
import { connect, isIPv4, type AddressInfo } from 'node:net';
import { pipeline, type Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';

export const SEED = process.env.MAINSTAY_SEED ?? '1';

/** The longest delays in ms. The response to a change is delayed most, so that its events overtake it. */
const MAX_DELAY_MS = { request: 100, read: 500, change: 1500, event: 800 };
/** A connection of the event stream lasts for at least the first time, and at most both together. */
const STREAM_MS = { least: 3000, more: 12_000 };

/** A cluster, such as one of Keycloak, has a loopback address of its own. */
const isLoopback = ({ hostname }: URL) =>
  hostname === 'localhost' || (isIPv4(hostname) && hostname.startsWith('127.'));

/**
 * An HTTP proxy for the browser, which reorders the API's responses and events, and cuts the event
 * stream. Addresses stay as they are, so links and restarts of the server work. It reaches only this machine.
 */
export class DisorderProxy {
  private readonly draws = new Map<string, number>();
  private readonly server = createServer((incoming, outgoing) => {
    this.forward(incoming, outgoing).catch(() => outgoing.destroy());
  }).on('connect', tunnel);

  /** Starts the proxy, and returns the arguments with which Chromium uses it. */
  async start(): Promise<string[]> {
    // The proxy must not close a connection that the browser is about to use again.
    this.server.keepAliveTimeout = 0;
    await once(this.server.listen(0, '127.0.0.1'), 'listening');
    const { port } = this.server.address() as AddressInfo;
    return [`--proxy-server=127.0.0.1:${port}`, '--proxy-bypass-list=<-loopback>'];
  }

  stop() {
    this.server.close();
    this.server.closeAllConnections();
  }

  /** Returns a number from 0 to 1. It depends on the seed, the topic and its count, but not on the order of other requests. */
  private random(topic: string): number {
    const count = (this.draws.get(topic) ?? 0) + 1;
    this.draws.set(topic, count);
    return (
      createHash('sha256').update(`${SEED} ${topic} ${count}`).digest().readUInt32BE() / 2 ** 32
    );
  }

  /** Returns a delay, which is short in most cases. */
  private delay(kind: keyof typeof MAX_DELAY_MS, route: string): number {
    return MAX_DELAY_MS[kind] * this.random(`${kind} ${route}`) ** (kind === 'change' ? 1 : 3);
  }

  private async forward(incoming: IncomingMessage, outgoing: ServerResponse) {
    const url = new URL(incoming.url ?? '');
    if (!isLoopback(url)) throw new Error(`${url.host} is not on this machine`);
    const { method, headers } = incoming;
    const isApi = url.pathname.startsWith('/api/v1/');
    // IDs differ in each run.
    const route = `${method} ${url.pathname.replace(/\/[a-z]+_\w+/g, '/ID')}`;
    if (isApi) await sleep(this.delay('request', route));
    if (outgoing.destroyed) return;
    const upstream = request(url, { method, headers, agent: false });
    outgoing.on('close', () => upstream.destroy());
    upstream.on('error', () => outgoing.destroy());
    incoming.pipe(upstream);
    const [response] = (await once(upstream, 'response')) as [IncomingMessage];
    response.on('error', () => outgoing.destroy());
    const isChange = method !== 'GET' && !url.searchParams.has('dry_run');
    if (isApi) await sleep(this.delay(isChange ? 'change' : 'read', route));
    outgoing.writeHead(response.statusCode ?? 502, response.headers);
    if (url.pathname === '/api/v1/events' && response.statusCode === 200)
      this.forwardEvents(response, outgoing);
    else response.pipe(outgoing);
  }

  /** Passes the events on late but in order. Those that are still held back at the cut are lost. */
  private forwardEvents(events: IncomingMessage, outgoing: ServerResponse) {
    let queue = Promise.resolve();
    const later = (send: () => void) => {
      const due = sleep(this.delay('event', ''));
      queue = queue.then(() => due).then(() => (outgoing.writableEnded ? undefined : send()));
    };
    events.on('data', (chunk: Buffer) => later(() => outgoing.write(chunk)));
    events.on('end', () => later(() => outgoing.end()));
    const lifetime = STREAM_MS.least + STREAM_MS.more * this.random('cut');
    const cut = setTimeout(() => {
      outgoing.end();
      events
        .removeAllListeners('error')
        .on('error', () => undefined)
        .destroy();
    }, lifetime);
    outgoing.on('close', () => clearTimeout(cut));
  }
}

/** Passes a WebSocket on unchanged. */
function tunnel(incoming: IncomingMessage, browser: Duplex) {
  const url = new URL(`http://${incoming.url}`);
  if (!isLoopback(url)) return void browser.destroy();
  const server = connect(Number(url.port), url.hostname, () =>
    browser.write('HTTP/1.1 200 Connection established\r\n\r\n'),
  );
  pipeline(browser, server, browser, () => undefined);
}
