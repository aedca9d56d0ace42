import type { Page } from 'playwright-core';
import type { Plan, Problem } from '../../src/api/schema';
import type { Step } from './guide';

type Item = Record<string, unknown>;
type Body = Item & { items: Item[] };

/** For each path, the fields to lay over the server's response. */
export type Changes = Record<string, (body: Body, query: URLSearchParams) => object>;

export const now = new Date().toISOString();
export const earlier = new Date(Date.now() - 3_600_000).toISOString();
export const later = new Date(Date.now() + 3_600_000).toISOString();
export const plan: Plan = {
  kind: 'staged',
  summary: ['the server describes the change here'],
  warnings: ['the server warns here'],
  steps: [{ name: 'change', title: 'Make the change', point_of_no_return: false }],
};

/** Adds a changed copy of the first item to a list. */
export const withItem = (changes: Item) => (body: Body) => ({
  items: [...body.items, { ...body.items[0], ...changes }],
});

/** Answers the next matching request in the server's place. */
export const respond =
  (url: RegExp, json: object, status = 200): Step =>
  (page) =>
    page.route(url, (route) => route.fulfill({ json, status }), { times: 1 });
export const refuse = (url: RegExp, problem: Pick<Problem, 'status' | 'code' | 'choices'>): Step =>
  respond(url, problem, problem.status);

/** Runs in the browser. An event would put the real cluster back into the cache, so the stream brings only `hello`. */
function muteEvents() {
  const original = window.fetch.bind(window);
  window.fetch = async (input, init) => {
    const response = await original(input, init);
    if (!response.url.includes('/api/v1/events')) return response;
    const hello = 'event: hello\ndata: {"version":0}\n\n';
    const muted = new TransformStream({
      transform: (_, stream) => stream.enqueue(new TextEncoder().encode(hello)),
    });
    return new Response(response.body?.pipeThrough(muted), { status: response.status });
  };
}

/** Replaces or changes responses for as long as a tab is open. Every dry run gets `plan`. */
export const stage = (replaced: Record<string, object>, changed: Changes) => async (page: Page) => {
  await page.addInitScript(muteEvents);
  await page.route(/\/api\/v1\/(?!events)/, async (route) => {
    const url = new URL(route.request().url());
    const path = url.pathname.replace('/api/v1/', '').replace(/bk_\w+/, 'ID');
    const json = url.searchParams.has('dry_run') ? plan : replaced[path];
    const change = changed[path];
    if (json) return route.fulfill({ json });
    if (!change) return route.continue();
    const body = (await (await route.fetch()).json()) as Body;
    return route.fulfill({ json: { ...body, ...change(body, url.searchParams) } });
  });
};
