import react from '@vitejs/plugin-react';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vitest/config';

/**
 * The development server passes `/api` and `/docs` on to a running `mainstay up`. With MAINSTAY_TOKEN_FILE it signs
 * each request with that token, so that the page can be worked on without signing in.
 */
const server = process.env.MAINSTAY_SERVER ?? 'http://127.0.0.1:8420';
const file = process.env.MAINSTAY_TOKEN_FILE;
const headers = file ? { authorization: `Bearer ${readFileSync(file, 'utf8').trim()}` } : undefined;
const passed = { target: server, changeOrigin: true, ws: true, headers };
// The server refuses changes from another origin, and the page's origin is this server's.
const proxy = {
  '/docs': passed,
  '/api': {
    ...passed,
    configure: (p: {
      on(event: 'proxyReq', run: (request: { removeHeader(name: string): void }) => void): void;
    }) => p.on('proxyReq', (request) => request.removeHeader('origin')),
  },
};

/** Fields that the page offers where the server takes them: it is built for the API that is described beside it. */
const api = JSON.parse(
  readFileSync(fileURLToPath(new URL('../openapi.json', import.meta.url)), 'utf8'),
) as {
  components: { schemas: Record<string, { properties?: object } | undefined> };
};
const takes = (schema: string, field: string) =>
  String(field in (api.components.schemas[schema]?.properties ?? {}));

export default defineConfig({
  define: { 'import.meta.env.TAKES_DELETE_BACKUPS': takes('DeleteCluster', 'delete_backups') },
  plugins: [react()],
  resolve: { alias: { '~': fileURLToPath(new URL('./src', import.meta.url)) } },
  server: { proxy, host: '127.0.0.1' },
  preview: { proxy, host: '127.0.0.1' },
  build: {
    target: 'es2023',
    assetsInlineLimit: 0,
    chunkSizeWarningLimit: 900,
    modulePreload: { polyfill: false },
  },
  // Starting a worker for each file takes many times as long as the tests.
  test: { include: ['src/**/*.test.ts'], environment: 'node', isolate: false },
});
