import { api } from '~/api/client';
import { ApiProblem, isProblem } from '~/api/problem';
import type { ConsoleAsked, ConsoleSaid } from '~/api/schema';
import type { Ended } from './words';

const PROTOCOL = 'mainstay.terminal.v1';

/** The node and the database that a console connects to. */
export interface Place {
  project: string;
  cluster: string;
  node: string;
  /** Without it, the console uses the database in the cluster's connection URL. */
  database?: string;
}

/** The callbacks of a connection. */
interface Listeners {
  /** Called for each message of the server, except the one that ends the session. */
  said: (said: ConsoleSaid) => void;
  /** Called exactly once, however the session ends. */
  ended: (ended: Ended) => void;
}

/** The URL of the WebSocket. With `confirm=true`, the server asks before it runs a statement that deletes a table or more. */
function address({ project, cluster, node, database }: Place): string {
  const path = `/api/v1/clusters/${encodeURIComponent(cluster)}/nodes/${encodeURIComponent(node)}/terminal`;
  return `${location.origin.replace(/^http/, 'ws')}${path}?project=${encodeURIComponent(project)}&confirm=true${database ? `&database=${encodeURIComponent(database)}` : ''}`;
}

/**
 * Finds out why the WebSocket was refused, which a browser does not tell, by requesting the same address over plain HTTP. The error
 * `not_a_websocket` means that the server has no other objection.
 */
async function reasonOf({ project, cluster, node, database }: Place): Promise<Ended> {
  try {
    await api.GET('/api/v1/clusters/{id}/nodes/{node}/terminal', {
      params: { path: { id: cluster, node }, query: { project, database } },
    });
  } catch (error) {
    if (isProblem(error) && error.code !== 'not_a_websocket')
      return { code: 'refused', reason: error.detail };
    if (!(error instanceof ApiProblem))
      return { code: 'lost', reason: 'Mainstay is not responding. Databases keep running.' };
  }
  return { code: 'lost', reason: 'Could not open the console. Try again.' };
}

/** The WebSocket connection of one console session. */
export class Link {
  private readonly socket: WebSocket;
  private hasEnded = false;
  /** Whether the server has sent a message. A socket that closes before that was refused. */
  private opened = false;

  private readonly listeners: Listeners;

  constructor(place: Place, listeners: Listeners) {
    this.listeners = listeners;
    this.socket = new WebSocket(address(place), PROTOCOL);
    this.socket.addEventListener('message', (event) => this.receive(String(event.data)));
    this.socket.addEventListener('close', () => {
      if (this.hasEnded) return;
      if (this.opened)
        this.end({
          code: 'lost',
          reason:
            'The connection to Mainstay was lost. The result of a statement that was still running is unknown. An open transaction was rolled back.',
        });
      else void reasonOf(place).then((ended) => this.end(ended));
    });
  }

  /** Sends a message, or drops it if the socket is not open. */
  tell(asked: ConsoleAsked) {
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(JSON.stringify(asked));
  }

  close() {
    this.end({ code: 'closed', reason: 'Session ended.' });
  }

  private receive(data: string) {
    const said = JSON.parse(data) as ConsoleSaid;
    this.opened = true;
    if (said.type === 'ended') this.end(said);
    else if (!this.hasEnded) this.listeners.said(said);
  }

  private end(ended: Ended) {
    if (this.hasEnded) return;
    this.hasEnded = true;
    this.listeners.ended(ended);
    this.socket.close();
  }
}
