import { defineConfig } from 'vitest/config';

/** The README's picture is made with the helpers of the browser tests, but is not one of them. */
export default defineConfig({
  test: {
    root: import.meta.dirname,
    include: ['screenshot.ts'],
    testTimeout: 300_000,
    hookTimeout: 300_000,
  },
});
