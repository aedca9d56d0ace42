import { inspect } from 'node:util';
import { expect } from 'vitest';

/** Far more than a busy machine needs. How long something may take is for `expectFast` to say. */
const TIMEOUT_MS = 180_000;

let lastSeen: unknown;

/** Records a value for the message of a wait that times out, and returns it. */
export function saw<T>(value: T): T {
  lastSeen = value;
  return value;
}

/** Waits for a condition. A timeout names the condition and the last value that passed through `saw`. */
export async function until(condition: () => Promise<boolean>) {
  const started = Date.now();
  lastSeen = false;
  while (!(await condition())) {
    const waited = Date.now() - started;
    if (waited > TIMEOUT_MS)
      throw new Error(
        `not within ${TIMEOUT_MS / 1000} s: ${String(condition)}\nlast seen: ${inspect(lastSeen)}`,
      );
    await new Promise((resolve) => setTimeout(resolve, Math.min(50 + waited / 6, 1000)));
  }
}

/** Only `make bench` enforces the limit, on a machine that does nothing else. */
export function expectFast(ms: number, limit: number) {
  if (process.env.MAINSTAY_BENCH) expect(ms).toBeLessThan(limit);
}
