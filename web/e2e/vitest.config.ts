import { defineConfig } from 'vitest/config';

/** The real binary, real engines and Debian's Chromium. scripts/test.sh starts each file by itself, and decides how many run at once. */
export default defineConfig({
  test: {
    root: import.meta.dirname,
    environment: 'node',
    fileParallelism: false,
    testTimeout: 300_000,
    hookTimeout: 300_000,
    expect: { poll: { timeout: 30_000 } },
    bail: process.env.BAIL ? 1 : 0,
    reporters: ['verbose'],
  },
});
