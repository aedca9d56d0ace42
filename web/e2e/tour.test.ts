import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { BrowserContext, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Asking } from './pages/clusters';
import { CHANGE_DIALOGS, CHANGE_PAGES, withChanges } from './tour/changes';
import { fill, inspect, leave, menu, see, visit, type Stop } from './tour/guide';
import {
  brokenTokens,
  CRASH,
  endingSession,
  OFFLINE,
  SESSION_END,
  withoutEvents,
} from './tour/interruptions';
import {
  ADMINISTRATOR_DIALOGS,
  ON_CALL_DIALOGS,
  ON_CALL_PAGES,
  outage,
  withPrefix,
} from './tour/on-call';
import { OTHER_DIALOGS, OTHER_PAGES, otherStates } from './tour/other-states';
import { SIGN_IN_PAGES } from './tour/sign-in';
import { staged, STAGED_DIALOGS } from './tour/staged';
import { CLUSTER_DIALOGS, LAST_DIALOGS, PAGES, PROJECT_DIALOGS } from './tour/stops';
import { typeIntoFields } from './tour/typing';
import { expectComplaints, seededWorld } from './world';

const world = seededWorld();
const receiver = createServer((_, response) => response.end());
type Person = 'administrator' | 'operator';
let contexts: Record<Person, BrowserContext>;
let hook = '';

beforeAll(async () => {
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  hook = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/hook`;
  world.sql(
    'kept',
    'CREATE EXTENSION citext; CREATE TABLE orders AS SELECT n AS id, md5(n::text) AS customer FROM generate_series(1, 30) n',
  );
  const { url } = JSON.parse(
    world.cli('cluster', 'credentials', 'sessions', '--output', 'json'),
  ) as { url: string };
  execFileSync('redis-cli', ['--no-auth-warning', '-u', url, 'SET', 'session:1', 'ada']);
  const [backup] = JSON.parse(world.cli('backup', 'list', 'sessions', '--output', 'json')) as {
    id: string;
  }[];
  const commands = [
    'backup create kept',
    'database create kept reports',
    'db-user create kept analyst --access read-only',
    'db-user create kept billing --access read-only',
    'db-user rotate kept billing --overlap 7d',
    'db-user create kept intern --access read-only',
    'db-user disable kept intern',
    'token create nightly --role operator',
    `notifier add ops --kind slack --url ${hook}`,
    'cluster copy sessions --new staging --expires 7d',
    `restore run ${backup?.id} --to sessions --yes`,
    'cluster create old --engine valkey --mode single',
    'cluster delete old --yes',
  ];
  for (const command of commands) world.cli(...command.split(' '));
  const operator = await world.joinAs('operator');
  contexts = { administrator: await world.newContext(), operator: operator.context() };
  await operator.close();
});
afterAll(() => void receiver.close());

async function newTab(
  prepare?: (page: Page) => Promise<void>,
  person: Person = 'administrator',
): Promise<Page> {
  const page = await world.newTab(contexts[person]);
  // A dialog that shows why its plan is refused is worth a picture too.
  expectComplaints(page, /status of 4\d\d/);
  await prepare?.(page);
  await page.goto('/p/default/bin');
  await page.getByRole('heading', { level: 1 }).waitFor();
  page.setDefaultTimeout(Number(process.env.TOUR_TIMEOUT_MS ?? 30_000));
  return page;
}

/** Each stop is a test. They share a tab, which is replaced after a miss. */
function tour(
  kind: 'page' | 'dialog' | 'staged',
  stops: Stop[],
  prepare?: (page: Page) => Promise<void>,
  person?: Person,
) {
  describe(kind, () => {
    let page: Page | undefined;
    const close = async () => {
      await page?.unrouteAll({ behavior: 'ignoreErrors' });
      await page?.close();
      page = undefined;
    };
    afterAll(close);
    for (const stop of stops) {
      it(stop[0], async () => {
        page ??= await newTab(prepare, person);
        const missed = await visit(page, stop).then(
          () => [],
          (error: Error) => [error.message],
        );
        const faults = await inspect(page, `${kind}-${stop[0]}`, kind !== 'page');
        const typing = await typeIntoFields(page);
        // A page with edits may ask before it is left.
        const isEdited = kind === 'page' && typing.hasTyped;
        if (missed.length > 0 || isEdited || !(await leave(page))) await close();
        expect([...missed, ...faults, ...typing.faults].join('\n')).toBe('');
      });
    }
  });
}

const channelSecret: Stop = [
  'channel-secret',
  'alerts',
  'Add channel',
  fill('Name', 'second'),
  (page) => page.getByLabel('Address').fill(hook),
  'Add channel',
  see('Copy the secret'),
];

tour('page', PAGES);
tour('dialog', [...CLUSTER_DIALOGS, channelSecret, ...PROJECT_DIALOGS]);
tour('staged', STAGED_DIALOGS, staged);
tour('page', CHANGE_PAGES, withChanges);
tour('staged', CHANGE_DIALOGS, withChanges);
tour('staged', OTHER_DIALOGS, otherStates);
tour('page', [...SIGN_IN_PAGES, ...OTHER_PAGES], otherStates);
for (const person of ['operator', 'administrator'] as const) {
  tour('page', withPrefix(person, ON_CALL_PAGES), outage, person);
  tour('staged', withPrefix(person, ON_CALL_DIALOGS), outage, person);
}
tour('staged', withPrefix('administrator', ADMINISTRATOR_DIALOGS), outage);
tour('page', [OFFLINE], withoutEvents);
tour('page', [SESSION_END], endingSession);

// At every other stop, this heading is a fault.
it('page crash', async ({ onTestFinished }) => {
  const page = await newTab(brokenTokens);
  onTestFinished(() => page.close());
  await visit(page, CRASH);
  expect(await inspect(page, 'page-crash', false)).toEqual(
    [1440, 390].map((width) => `${width} px: it shows "Something went wrong on this page"`),
  );
});

it('points to the warnings that the footer covers', async () => {
  const page = await world.newPage({ width: 390 });
  await page.goto('/p/default/clusters/kept/backups?restore=newest&to=this');
  await page.getByRole('button', { name: /^Show \d warnings? below/ }).click();
  const box = await page.getByText('What is lost').boundingBox();
  expect(box?.y).toBeLessThan(600);
  await world.close(page);
});

it('changes the address of a notification channel', async () => {
  const page = await newTab();
  await visit(page, [
    '',
    'alerts',
    menu('ops'),
    'Change address…',
    fill('New address', `${hook}/moved`),
  ]);
  await new Asking(page, 'Change the address of ops').confirm('Change address');
  const paths: unknown[] = [];
  receiver.on('request', (request) => paths.push(request.url));
  await page.getByRole('button', { name: 'Send a test to ops' }).click();
  await expect.poll(() => paths, { timeout: 30_000 }).toContain('/hook/moved');
  await page.close();
});

it('empties the recycle bin', async () => {
  const page = await newTab();
  await visit(page, [
    '',
    'bin',
    /^Delete permanently/,
    fill('Type old to confirm', 'old'),
    'Delete permanently',
    see('The recycle bin is empty'),
  ]);
  await page.close();
});

for (const stop of LAST_DIALOGS) tour('dialog', [stop]);
