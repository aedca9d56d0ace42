import type { BrowserContext, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, it } from 'vitest';
import { expectComplaints, quiet, seededWorld } from '../world';
import { expectUsable, LOOKS } from './looks';

const world = seededWorld();

type Shown = [name: string, path: string, act?: (page: Page) => Promise<void>];

export const PAGES: Shown[] = [
  ['sign-in', '/sign-in'],
  ['clusters', '/p/default/clusters'],
  ['create', '/p/default/clusters/new'],
  ['create-2', '/p/default/clusters/new?step=2'],
  ['create-3', '/p/default/clusters/new?step=3&name=shop'],
  ['overview', '/p/default/clusters/kept'],
  ['nodes', '/p/default/clusters/kept/nodes'],
  ['topology', '/p/default/clusters/kept/nodes?view=topology'],
  ['node', '/p/default/clusters/kept/nodes?node=kept-1'],
  ['metrics', '/p/default/clusters/kept/metrics'],
  ['activity', '/p/default/clusters/kept/activity?view=queries'],
  ['logs', '/p/default/clusters/kept/logs'],
  ['databases', '/p/default/clusters/kept/databases'],
  ['data', '/p/default/clusters/kept/data'],
  ['users', '/p/default/clusters/kept/users'],
  ['access', '/p/default/clusters/kept/access'],
  ['settings', '/p/default/clusters/kept/settings'],
  ['terminal-closed', '/p/default/clusters/kept/terminal'],
  [
    'terminal-open',
    '/p/default/clusters/kept/terminal',
    async (page) => {
      await page.getByRole('button', { name: 'Open console' }).click();
      await page.getByTestId('terminal-screen').getByText('kept=>').first().waitFor();
    },
  ],
  ['backups', '/p/default/clusters/kept/backups'],
  ['restore', '/p/default/clusters/kept/backups?restore=newest'],
  ['schedule', '/p/default/clusters/kept/backups?schedule=default'],
  ['restores', '/p/default/clusters/kept/restores'],
  ['audit-of-cluster', '/p/default/clusters/kept/audit'],
  ['all-backups', '/p/default/backups'],
  ['groups', '/p/default/groups'],
  ['storages', '/p/default/storages'],
  ['hosts', '/p/default/hosts'],
  ['operations', '/p/default/operations?show=all'],
  ['alerts', '/p/default/alerts'],
  ['bin', '/p/default/bin'],
  ['audit', '/p/default/audit'],
  ['members', '/p/default/members'],
  ['tokens', '/p/default/tokens'],
  ['recovery', '/p/default/recovery'],
  ['sso', '/sso'],
  ['profile', '/me'],
  ['people', '/users'],
  ['cli-login', '/cli-login'],
  [
    'delete',
    '/p/default/clusters/kept',
    (page) => page.getByRole('button', { name: /Delete cluster…/ }).click(),
  ],
  ['palette', '/p/default/clusters', (page) => page.keyboard.press('Control+k')],
  [
    'pitr',
    '/p/default/clusters/kept/backups',
    (page) => page.getByRole('button', { name: /PITR…$/ }).click(),
  ],
  [
    'rules',
    '/p/default/clusters/kept/backups',
    (page) => page.getByRole('button', { name: 'Change rules…' }).click(),
  ],
  [
    'assertions',
    '/p/default/clusters/kept/backups',
    (page) => page.getByRole('button', { name: /checks…$/ }).click(),
  ],
  [
    'add-storage',
    '/p/default/storages',
    (page) => page.getByRole('button', { name: 'Add storage' }).first().click(),
  ],
  [
    'invite',
    '/p/default/members',
    (page) => page.getByRole('button', { name: 'Invite member' }).click(),
  ],
  [
    'create-token',
    '/p/default/tokens',
    (page) => page.getByRole('button', { name: 'Create token' }).first().click(),
  ],
  [
    'back-up',
    '/p/default/clusters/kept',
    (page) => page.getByRole('button', { name: 'Back up now' }).first().click(),
  ],
  ['promote', '/p/default/clusters/kept/nodes', promote],
  ['link', '/welcome#token=none'],
  ['missing', '/p/default/clusters/nowhere'],
];

async function promote(page: Page) {
  await page.getByRole('button', { name: 'More actions for kept-2' }).click();
  await page.getByRole('menuitem', { name: /Promote/ }).click();
}

/** What these pages are about is that something is not there. */
const ABSENT: Record<string, RegExp> = { missing: /status of 404/, link: /status of 4\d\d/ };

let context: BrowserContext | undefined;

export const everyPage = (pages: Shown[]) =>
  describe.each(pages)('%s', (name, path, act) => {
    let page: Page;
    beforeAll(async () => {
      context ??= await world.newContext();
      page = await world.newTab(context);
      if (ABSENT[name]) expectComplaints(page, ABSENT[name]);
      await page.goto(path);
      await page.getByRole('heading', { level: 1 }).first().waitFor();
      await quiet(page);
      await act?.(page);
    });
    afterAll(() => page.close());

    it.each(LOOKS)('can be used by everybody: $width px, $colorScheme', (look) =>
      expectUsable(page, name, look),
    );
  });
