import { plainText } from '~/shared/lib/messages';
import type { Action, InstallOffer, Problem, Vulnerability } from './schema';

/** An error response of the server. Its `message` is plain text, with the labels of its actions in place of their commands. */
export class ApiProblem extends Error {
  readonly status: number;
  readonly code: string;
  readonly title: string;
  /** The server's message as it was sent, with the commands of its actions. */
  readonly text: string;
  readonly actions?: Action[];
  /** The message, to show below a field. */
  readonly detail: string;
  readonly field?: string;
  /** Values with which the request can be repeated. */
  readonly choices?: string[];
  /** The ID of the running operation that blocks the request. */
  readonly operation?: string;
  /** What to install before the request can succeed. */
  readonly install?: InstallOffer;
  /** The known vulnerabilities that the request must accept before it can succeed. */
  readonly vulnerabilities?: Vulnerability[];
  readonly requestId?: string;
  /** How many seconds to wait before the next attempt. */
  readonly retryAfter?: number;
  /** When the response arrived. */
  readonly at = Date.now();

  constructor(status: number, body: Partial<Problem>, retryAfter?: number) {
    const text = body.detail || body.title || `The server returned HTTP status ${status}.`;
    super(plainText(text, body.actions));
    this.name = 'ApiProblem';
    this.status = status;
    this.code = body.code ?? 'unknown';
    this.title = body.title ?? `HTTP ${status}`;
    this.text = text;
    this.actions = body.actions;
    this.detail = this.message;
    this.field = body.field ?? undefined;
    this.choices = body.choices;
    this.operation = body.operation ?? undefined;
    this.install = body.install ?? undefined;
    this.vulnerabilities = body.vulnerabilities;
    this.requestId = body.request_id;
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

export async function readProblem(response: Response): Promise<ApiProblem> {
  const retryAfter = Number(response.headers.get('retry-after'));
  let body: Partial<Problem> = {};
  try {
    body = (await response.json()) as Partial<Problem>;
  } catch {
    // The body is not JSON, for example because it is a proxy's error page. The status alone describes the problem.
  }
  return new ApiProblem(
    response.status,
    body,
    Number.isFinite(retryAfter) && retryAfter > 0 ? retryAfter : undefined,
  );
}

export function isProblem(error: unknown, status?: number): error is ApiProblem {
  return error instanceof ApiProblem && (status === undefined || error.status === status);
}
