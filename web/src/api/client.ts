import createClient, { type Middleware } from 'openapi-fetch';
import { recordContact, recordOutage, setConnection } from './connection';
import { noteLossRefusal, withLossConsent } from './dataLoss';
import { ApiProblem, readProblem, Unreachable } from './problem';
import type { paths, Plan } from './schema';
import { withVersion } from './version';

/** The requests of a user who is not signed in yet. A 401 from them does not mean that the session has ended. */
const SIGN_IN_PATHS = /\/api\/v1\/(session|welcome)/;

/** When each request was sent, and when a sign-in last succeeded. A late 401 from before it is about the old session. */
const sentAt = new WeakMap<Request, number>();
let signedInAt = 0;

/** Adds the CSRF header, tracks whether the server answers, and throws an `ApiProblem` or `Unreachable` for every failed request. */
const middleware: Middleware = {
  async onRequest({ request }) {
    // A form on another site cannot set a custom header, so this one proves that the dashboard sent the request.
    if (request.method !== 'GET') request.headers.set('x-mainstay-csrf', '1');
    const sent = (await withLossConsent(request)) ?? request;
    sentAt.set(sent, performance.now());
    return sent;
  },
  async onResponse({ request, response }) {
    // Without Mainstay's own error format, these statuses come from a proxy that cannot reach the server.
    if (
      [502, 503, 504].includes(response.status) &&
      !response.headers.get('content-type')?.includes('problem+json')
    ) {
      recordOutage();
      throw new Unreachable();
    }
    recordContact();
    const isSignIn = SIGN_IN_PATHS.test(request.url);
    if (response.ok && isSignIn && request.method === 'POST') signedInAt = performance.now();
    if (response.ok) return undefined;
    const isOfOldSession = (sentAt.get(request) ?? Infinity) < signedInAt;
    if (response.status === 401 && !isSignIn && !isOfOldSession) setConnection({ signedOut: true });
    const problem = await readProblem(response);
    noteLossRefusal(request, problem);
    throw problem;
  },
  onError({ error }) {
    if (error instanceof DOMException && error.name === 'AbortError') return error;
    if (error instanceof ApiProblem || error instanceof Unreachable) return error;
    recordOutage();
    return new Unreachable();
  },
};

// `fetch` is looked up at each call, so that a test can replace it.
export const api = createClient<paths>({
  baseUrl: '/',
  fetch: (request) => globalThis.fetch(request),
  credentials: 'same-origin',
});
api.use(middleware);

interface ApiResponse<T> {
  data?: T;
  response: Response;
}

async function readResponse<T>(pending: Promise<ApiResponse<T>>) {
  const { data, response } = await pending;
  const version = Number(response.headers.get('x-mainstay-state-version'));
  return { data: withVersion(data as T, version), response };
}

/** Returns the body of a response. The middleware has already thrown if the request failed. */
export async function readBody<T>(pending: Promise<ApiResponse<T>>): Promise<T> {
  return (await readResponse(pending)).data;
}

/** Like `readBody`, for a request that is not a dry run: the type of the result excludes `Plan`. */
export const readResult = <T>(pending: Promise<ApiResponse<T>>) =>
  readBody(pending) as Promise<Exclude<T, Plan>>;

/** Returns the body and its ETag. A later change sends the tag as `If-Match`, so that it fails if the object has changed since. */
export async function readWithEtag<T>(
  pending: Promise<ApiResponse<T>>,
): Promise<{ data: T; tag?: string }> {
  const { data, response } = await readResponse(pending);
  return { data, tag: response.headers.get('etag') ?? undefined };
}

/** Returns the body and the server's warning header. The browser reads headers as Latin-1, so the warning is decoded again as UTF-8. */
export async function readWithWarning<T>(
  pending: Promise<ApiResponse<T>>,
): Promise<{ data: T; warning?: string }> {
  const { data, response } = await readResponse(pending);
  const warning = response.headers.get('x-mainstay-warning');
  return {
    data,
    warning: warning
      ? new TextDecoder().decode(Uint8Array.from(warning, (character) => character.charCodeAt(0)))
      : undefined,
  };
}

/** Returns a new idempotency key. A dialog keeps one while it is open, so that a double click or a retry takes effect only once. */
export const newIdempotencyKey = () => crypto.randomUUID();
