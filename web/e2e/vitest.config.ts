import { cpus } from 'node:os';
import { defineConfig } from 'vitest/config';

const workers = Number(process.env.E2E_WORKERS) || cpus().length;
const common = { environment: 'node', testTimeout: 240_000, hookTimeout: 240_000 } as const;

/** What looks at pages, and needs the processors for that. The first one mostly waits for a retry. */
const pages = ['create.test.ts', 'cluster-pages.test.ts', 'project-pages.test.ts', 'looks.test.ts', 'foreign.test.ts', 'storages.test.ts', 'hosts.test.ts', 'setup.test.ts'];

/**
 * The real binary, real engines and Debian's Chromium. Files run side by side, in three groups one after another. First those that
 * mostly wait for engines: backups give way to whoever needs a processor, so nothing that computes much runs beside them. Then what
 * looks at pages. What measures the page has the machine for itself.
 */
export default defineConfig({
  test: {
    root: import.meta.dirname,
    globalSetup: './shared.ts',
    bail: process.env.BAIL ? 1 : 0,
    reporters: ['verbose'],
    projects: [
      { test: { ...common, name: 'engines', include: ['*.test.ts'], exclude: [...pages, 'scale.test.ts'], maxWorkers: workers * 2, sequence: { groupOrder: 0 } } },
      { test: { ...common, name: 'pages', include: pages, maxWorkers: workers * 2, sequence: { groupOrder: 1 } } },
      { test: { ...common, name: 'scale', include: ['scale.test.ts'], maxWorkers: 1, sequence: { groupOrder: 2 } } },
    ],
  },
});
