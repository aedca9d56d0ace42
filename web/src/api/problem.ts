import { plainText } from '~/shared/lib/messages';
import type { Action, InstallOffer, Problem } from './schema';

/** What the server said when it said no. Its `message` is plain text, with the labels of its actions in place of their commands. */
export class ApiProblem extends Error {
  readonly status: number;
  readonly code: string;
  readonly title: string;
  /** The words of the server. */
  readonly text: string;
  readonly actions?: Action[];
  /** The message, to show below a field. */
  readonly detail: string;
  readonly field?: string;
  /** Values with which the request can be repeated. */
  readonly choices?: string[];
  /** The operation that holds the lock. */
  readonly operation?: string;
  /** What to install before the request can succeed. */
  readonly install?: InstallOffer;
  readonly requestId?: string;
  /** Seconds. */
  readonly retryAfter?: number;
  /** When it was said. */
  readonly at = Date.now();

  constructor(status: number, said: Partial<Problem>, retryAfter?: number) {
    const text = said.detail || said.title || `The server returned HTTP status ${status}.`;
    super(plainText(text, said.actions));
    this.name = 'ApiProblem';
    this.status = status;
    this.code = said.code ?? 'unknown';
    this.title = said.title ?? `HTTP ${status}`;
    this.text = text;
    this.actions = said.actions;
    this.detail = this.message;
    this.field = said.field ?? undefined;
    this.choices = said.choices;
    this.operation = said.operation ?? undefined;
    this.install = said.install ?? undefined;
    this.requestId = said.request_id;
    this.retryAfter = retryAfter;
  }
}

/** The server could not be reached at all. */
export class Unreachable extends Error {
  constructor() {
    super('Could not reach Mainstay. Databases keep running.');
    this.name = 'Unreachable';
  }
}

export async function problemOf(response: Response): Promise<ApiProblem> {
  const wait = Number(response.headers.get('retry-after'));
  let said: Partial<Problem> = {};
  try {
    said = (await response.json()) as Partial<Problem>;
  } catch {
    // A proxy between us and the server speaks for itself: the status has to do.
  }
  return new ApiProblem(response.status, said, Number.isFinite(wait) && wait > 0 ? wait : undefined);
}

export function isProblem(error: unknown, status?: number): error is ApiProblem {
  return error instanceof ApiProblem && (status === undefined || error.status === status);
}
