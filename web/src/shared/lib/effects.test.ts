import { expect, it } from 'vitest';

const sources = import.meta.glob<string>(['/src/**/*.{ts,tsx}', '!/src/**/*.test.ts'], {
  query: '?raw',
  import: 'default',
  eager: true,
});

/**
 * React calls whatever an effect returns as its clean-up. An effect without braces returns the result of its last call, and
 * browsers change those: `scrollIntoView` returns a promise by now.
 */
it('returns nothing from an effect by accident', () => {
  const bare = Object.entries(sources).filter(([, text]) =>
    /use(?:Layout|Insertion)?Effect\(\s*\(\)\s*=>\s*[^{\s]/.test(text),
  );
  expect(Object.keys(sources).length).toBeGreaterThan(200);
  expect(bare.map(([file]) => file)).toEqual([]);
});
