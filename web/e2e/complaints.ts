import { loadavg } from 'node:os';
import type { Page, Request } from 'playwright-core';
import { afterAll, afterEach, expect } from 'vitest';

/** What browsers complained of since somebody looked, with where. */
const heard: string[] = [];
/** What the server said when it refused: a browser tells the status alone. */
const refusals: Promise<string>[] = [];
/** What has no answer yet, and since when. */
const unanswered = new Map<Request, number>();
const expected = new WeakMap<Page, RegExp[]>();

/** A page was left, or a test ended, before it was answered: nobody waits for that. */
const LEFT = /ERR_ABORTED/;

/** For a test that brings trouble about: complaints of this page that match are what it asked for. */
export function expectComplaints(page: Page, ...patterns: RegExp[]) {
  expected.set(page, [...(expected.get(page) ?? []), ...patterns]);
}

/** Errors and warnings of the console, errors that nobody caught, rejections that nobody handled, requests that failed. */
export function listen(page: Page) {
  const hear = (text: string) => {
    if (!LEFT.test(text) && !expected.get(page)?.some((pattern) => pattern.test(text)))
      heard.push(`${page.url()}: ${text}`);
  };
  page.on('console', (m) => {
    if (m.type() === 'error' || m.type() === 'warning')
      hear(`${m.type()}: ${m.text()} ${m.location().url}`);
  });
  page.on('pageerror', (e) => hear(`uncaught: ${e.stack ?? e.message}`));
  page.on('response', (r) => {
    if (r.status() >= 400)
      refusals.push(
        r
          .text()
          .then((said) => `${r.url()}: ${said}`)
          .catch(() => r.url()),
      );
  });
  page.on('request', (r) => unanswered.set(r, Date.now()));
  page.on('requestfinished', (r) => unanswered.delete(r));
  page.on('requestfailed', (r) => unanswered.delete(r));
  page.on('requestfailed', (r) =>
    hear(`request: ${r.method()} ${r.url()} ${r.failure()?.errorText}`),
  );
}

export async function nothingHeard() {
  const all = heard.splice(0);
  const said = await Promise.all(refusals.splice(0));
  expect(all, `the browser complains: ${[...all, ...(all.length ? said : [])].join('; ')}`).toEqual(
    [],
  );
}

// A timeout alone does not say whether the server, the browser or the machine was slow.
afterEach(({ task }) => {
  const open = [...unanswered].map(
    ([r, since]) => `${new URL(r.url()).pathname} ${Math.round((Date.now() - since) / 1000)} s`,
  );
  const [first] = task.result?.errors ?? [];
  if (first)
    first.message = `[load ${loadavg()[0]?.toFixed(0)}; unanswered: ${open.slice(-6).join(', ')}] ${first.message}`;
  unanswered.clear();
});
afterEach(nothingHeard);
afterAll(nothingHeard);
