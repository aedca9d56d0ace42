import type { Page } from 'playwright-core';
import { expectComplaints, GONE } from '../world';
import { see, type Stop } from './guide';
import { stage } from './responses';

// Each of these states lasts as long as its tab, so each stop needs its own.

const disconnect = (url: RegExp) => async (page: Page) => {
  expectComplaints(page, ...GONE);
  await page.route(url, (route) => route.abort('connectionrefused'));
};

/** A route cannot end a stream that is already open, so the stream is refused from the start. */
export const withoutEvents = disconnect(/\/api\/v1\/events/);
export const OFFLINE: Stop = [
  'offline',
  'clusters',
  disconnect(/\/api\/v1\//),
  (page) => page.getByText('Mainstay has not responded since').waitFor({ timeout: 60_000 }),
];

export const endingSession = stage(
  {},
  {
    me: ({ session }) => ({
      session: { ...(session as object), expires_at: new Date(Date.now() + 100_000).toISOString() },
    }),
  },
);
export const SESSION_END: Stop = ['session-end', 'clusters', see('Your session ends in')];

/** Tokens without fields make their page throw while it sorts them. */
export async function brokenTokens(page: Page) {
  expectComplaints(page, /TypeError/);
  await stage({ tokens: { items: [{}, {}] } }, {})(page);
}
export const CRASH: Stop = ['crash', 'tokens', see('Something went wrong on this page')];
