import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { expect } from 'vitest';
import { quiet, SHOTS } from '../world';

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

interface Violation {
  id: string;
  nodes: { target: string[]; failureSummary: string }[];
}

const RULES = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];
/** Dark is the same page in other colours. */
const COLOURS = ['color-contrast', 'link-in-text-block'];

async function violations(page: Page, runOnly: string[]): Promise<string[]> {
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.evaluate(axe);
  const found = await page.evaluate(async (rules) => {
    const run = (
      globalThis as unknown as { axe: { run(options: object): Promise<{ violations: unknown[] }> } }
    ).axe.run;
    // Otherwise axe also computes a selector for every element that passes.
    return (await run({ runOnly: rules, resultTypes: ['violations'] })).violations;
  }, runOnly);
  return (found as Violation[]).flatMap((v) =>
    v.nodes.map(
      (n) => `${v.id}: ${n.target.join(' ')}: ${n.failureSummary.split('\n')[1]?.trim()}`,
    ),
  );
}

/** Loaded once and shown in each way: loading takes longer than looking. */
export const LOOKS = [1440, 390].flatMap((width) =>
  (['light', 'dark'] as const).map((colorScheme) => ({ width, colorScheme })),
);

/** Shows the page in one of the `LOOKS`, and checks that everybody can use it. */
export async function expectUsable(
  page: Page,
  name: string,
  { width, colorScheme }: (typeof LOOKS)[number],
) {
  await page.setViewportSize({ width, height: width < 768 ? 844 : 900 });
  await page.emulateMedia({ colorScheme });
  await quiet(page);
  // They are for people, and cost as much as the checks.
  if (!process.env.CI)
    await page.screenshot({ path: join(SHOTS, `${name}-${width}-${colorScheme}.png`) });
  expect(await violations(page, colorScheme === 'dark' ? COLOURS : RULES)).toEqual([]);
  const wider = await page.evaluate(
    () => document.documentElement.scrollWidth - document.documentElement.clientWidth,
  );
  expect(wider).toBeLessThanOrEqual(0);
}
