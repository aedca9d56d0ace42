// The server refuses a request that would lose rows or messages which only a running server has. This module remembers that request, so
// that its dialog can ask for the user's consent, and adds the consent to that request only.

import type { ApiProblem } from './problem';

/** The refused request as `METHOD /path`, and whether the user has accepted its loss. */
interface Refusal {
  route: string;
  allowed: boolean;
}

let current: Refusal | undefined;
const listeners = new Set<() => void>();

const routeOf = (request: Request) => `${request.method} ${new URL(request.url).pathname}`;

function setRefusal(next: Refusal | undefined) {
  current = next;
  for (const listener of listeners) listener();
}

export const lossRefusal = () => current;

export function subscribeLossRefusal(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Remembers the request if its problem advises to accept a loss. */
export function noteLossRefusal(request: Request, problem: ApiProblem) {
  if (problem.actions?.some((action) => action.kind === 'option_allow_data_loss'))
    setRefusal({ route: routeOf(request), allowed: false });
}

export function allowLoss(allowed: boolean) {
  if (current) setRefusal({ ...current, allowed });
}

export function forgetLossRefusal() {
  setRefusal(undefined);
}

/** Returns the request with the user's consent, if it is the one whose loss the user has accepted. */
export async function withLossConsent(request: Request): Promise<Request> {
  if (!current?.allowed || current.route !== routeOf(request)) return request;
  const url = new URL(request.url);
  url.searchParams.set('allow_data_loss', 'true');
  const { method, headers, credentials, signal } = request;
  // Browsers cannot copy a body to a request with another URL.
  return new Request(url, {
    method,
    headers,
    credentials,
    signal,
    body: (await request.text()) || undefined,
  });
}
