import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import {
  chromium,
  type Browser,
  type BrowserContext,
  type Page,
  type Request,
} from 'playwright-core';
import { afterAll, afterEach, beforeAll } from 'vitest';
import { expectComplaints, listen } from './complaints';
import { DisorderProxy, SEED } from './disorder';
import { cli, Server, type Address, type Session } from './server';

export { expectComplaints } from './complaints';
export { PERSON } from './server';
export { expectFast, saw, until } from './wait';

/** Chromium without its windows, which take longer to draw than the pages in them. */
const CHROMIUM = process.env.CHROMIUM ?? '/usr/bin/chromium-headless-shell';
/** What a browser says while no server is there. */
export const GONE = [
  /ERR_CONNECTION_REFUSED/,
  /ERR_CONNECTION_RESET/,
  /ERR_EMPTY_RESPONSE/,
  /ERR_INCOMPLETE_CHUNKED_ENCODING/,
  /WebSocket connection to/,
];

export const SHOTS = join(import.meta.dirname, 'out');

interface PageOptions {
  width?: number;
  dark?: boolean;
  /** Nobody is signed in. */
  fresh?: boolean;
  timeZone?: string;
}

let isDisordered = false;

afterEach(({ task }) => {
  const [error] = task.result?.errors ?? [];
  if (error && isDisordered)
    error.message = `[MAINSTAY_WEB_DISORDER=1 MAINSTAY_SEED=${SEED}] ${error.message}`;
});

/** A Mainstay and a browser. Whatever the browser complains of fails the test. */
export class World {
  browser!: Browser;
  private readonly at: Address;
  private state?: Session;
  private proxy = process.env.MAINSTAY_WEB_DISORDER ? new DisorderProxy() : undefined;

  constructor(at: Address) {
    this.at = at;
  }

  get base(): string {
    return this.at.base;
  }

  /** Reorders responses and events in this file, even without `MAINSTAY_WEB_DISORDER`. */
  withDisorder(): this {
    this.proxy ??= new DisorderProxy();
    return this;
  }

  async open() {
    if (!existsSync(CHROMIUM)) throw new Error(`${CHROMIUM} is not there: scripts/setup.sh test`);
    mkdirSync(SHOTS, { recursive: true });
    const args = ['--disable-gpu', ...((await this.proxy?.start()) ?? [])];
    isDisordered ||= this.proxy !== undefined;
    this.browser = await chromium.launch({ executablePath: CHROMIUM, args });
    this.state = this.at.session;
  }

  async shut() {
    for (const context of this.browser?.contexts() ?? [])
      await leave(context).catch(() => undefined);
    await this.browser?.close();
    this.proxy?.stop();
  }

  /** What a page had asked for and somebody answers in the server's place may still be on its way: nobody waits for that. */
  async close(page: Page) {
    await leave(page.context());
  }

  cli(...args: string[]): string {
    return cli(this.at, ...args);
  }

  /** The first value that a statement answers, over the endpoint: terminals are few in a minute, and looking is not what they are for. */
  sql(cluster: string, statement: string): string {
    const { url } = JSON.parse(this.cli('cluster', 'credentials', cluster, '--output', 'json')) as {
      url: string;
    };
    return execFileSync('psql', [url, '-qAtXc', statement], {
      encoding: 'utf8',
      timeout: 60_000,
    }).trim();
  }

  async newPage(options: PageOptions = {}): Promise<Page> {
    return this.newTab(await this.newContext(options), options.fresh);
  }

  /** Invites a new member with this role in the default project, who joins in a browser of their own. */
  async joinAs(role: string, options: PageOptions = {}): Promise<Page> {
    const { url } = JSON.parse(
      this.cli('member', 'invite', `${role}@example.org`, '--role', role, '--output', 'json'),
    ) as { url: string };
    const page = await this.newPage({ ...options, fresh: true });
    await page.goto(url);
    await page.getByRole('textbox', { name: 'Name', exact: true }).fill(role);
    await page.getByLabel('Password', { exact: true }).fill('a staple of horses');
    await page.getByRole('button', { name: 'Join' }).click();
    await page.getByRole('heading', { level: 1, name: 'Clusters' }).waitFor();
    return page;
  }

  /** Tabs of one context share what they loaded, as in anybody's browser: the second one is there much sooner. */
  newContext({
    width = 1440,
    dark = false,
    fresh = false,
    timeZone,
  }: PageOptions = {}): Promise<BrowserContext> {
    return this.browser.newContext({
      viewport: { width, height: width < 768 ? 844 : 900 },
      colorScheme: dark ? 'dark' : 'light',
      // Drawn without a graphics card, what turns takes as much as all else together.
      reducedMotion: 'reduce',
      storageState: fresh ? undefined : this.state,
      baseURL: this.base,
      timezoneId: timeZone,
    });
  }

  async newTab(context: BrowserContext, fresh = false): Promise<Page> {
    const page = await context.newPage();
    page.setDefaultTimeout(60_000);
    listen(page);
    count(page);
    // The page asks who is there, and hears that nobody is.
    if (fresh) expectComplaints(page, /status of 401 .*\/api\/v1\/me/);
    return page;
  }
}

/** What pages asked for and have not got yet, but for the stream of events, which has no end. */
const asking = new WeakMap<Page, Set<Request>>();

function count(page: Page) {
  const open = new Set<Request>();
  asking.set(page, open);
  page.on('request', (r) => !r.url().includes('/api/v1/events') && open.add(r));
  page.on('requestfinished', (r) => open.delete(r));
  page.on('requestfailed', (r) => open.delete(r));
}

/** Until a page has all it asked for, and draws it: no request, nothing that loads or moves for a moment. */
export async function quiet(page: Page) {
  for (let calm = 0; calm < 3;) {
    calm = (asking.get(page)?.size ?? 0) === 0 && (await still(page)) ? calm + 1 : 0;
    await page.waitForTimeout(100);
  }
}

const still = (page: Page) =>
  page.evaluate(() => {
    // What turns as long as something runs has no end.
    const moves = document
      .getAnimations()
      .some(
        (a) => a.playState === 'running' && a.effect?.getComputedTiming().iterations !== Infinity,
      );
    return (
      !moves &&
      document.querySelector(
        '[aria-busy="true"], [aria-label="Loading"], .mantine-Skeleton-root',
      ) === null
    );
  });

async function leave(context: BrowserContext) {
  await context.unrouteAll({ behavior: 'ignoreErrors' });
  for (const page of context.pages()) await page.unrouteAll({ behavior: 'ignoreErrors' });
  await context.close();
}

/** A Mainstay for this file alone, with nobody in it, or with its administrator. */
export function ownWorld(
  people: 'nobody' | 'administrator' = 'administrator',
  flags: string[] = [],
): World & { server: Server } {
  const server = new Server(undefined, flags);
  const world = new World(server);
  beforeAll(async () => {
    await server.start();
    if (people === 'administrator') await server.signUp();
    await world.open();
  });
  afterAll(async () => {
    await world.shut();
    await server.stop();
  });
  return Object.assign(world, { server });
}

/** A Mainstay with something to look at: `kept` with a replica, `sessions`, and the group `shop` of both. */
export function seededWorld(): World {
  const world = ownWorld();
  beforeAll(() => {
    world.cli(
      'cluster',
      'create',
      'kept',
      '--engine',
      'postgres',
      '--mode',
      'primary-replica',
      '--replicas',
      '1',
    );
    world.cli('cluster', 'create', 'sessions', '--engine', 'valkey', '--mode', 'single');
    world.cli('group', 'create', 'shop', 'kept', 'sessions');
    world.cli('schedule', 'set', '--group', 'shop', '--name', 'weekly', '--days', 'sun');
    world.cli('group', 'backup', 'shop');
  });
  return world;
}

/** Whether one of these programs is not installed. The runner then counts skipped tests as failed in CI. */
export function isMissing(...paths: string[]): boolean {
  const absent = paths.filter((path) => !existsSync(path));
  if (absent.length > 0) process.stderr.write(`\nMISSING ${absent.join(', ')}\n`);
  return absent.length > 0;
}
