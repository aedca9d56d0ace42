import type { Page } from 'playwright-core';
import { beforeAll, expect, it } from 'vitest';
import { Clusters } from './pages/clusters';
import { ownWorld, quiet } from './world';

const world = ownWorld();

beforeAll(() => {
  for (const name of ['running', 'stopped'])
    world.cli('cluster', 'create', name, '--engine', 'valkey', '--mode', 'single');
  world.cli('cluster', 'stop', 'stopped', '--yes');
});

/** Each button or menu item, and the request that it leads to. */
const ACTIONS = [
  { cluster: 'running', label: /^Back up now/, method: 'POST', path: '/backups' },
  { cluster: 'running', label: /^Restart…/, method: 'POST', path: '/restart' },
  { cluster: 'running', label: /^Stop…/, method: 'POST', path: '/stop' },
  { cluster: 'running', label: /^Add node/, method: 'POST', path: '/nodes' },
  { cluster: 'running', label: /^Resize…/, method: 'POST', path: '/resize' },
  { cluster: 'running', label: /^Rotate credentials…/, method: 'POST', path: '/rotate' },
  { cluster: 'running', label: /^Delete cluster…/, method: 'DELETE', path: '' },
  { cluster: 'stopped', label: /^Start/, method: 'POST', path: '/start' },
];

/** The names of the buttons and menu items that can be used on a cluster's overview. */
async function offered(page: Page, cluster: string): Promise<string[]> {
  await new Clusters(page).open(cluster);
  await page.getByRole('region', { name: 'Nodes' }).first().waitFor();
  await quiet(page);
  const buttons = await page.getByRole('button', { disabled: false }).allInnerTexts();
  const menu = page.getByRole('button', { name: `More actions for ${cluster}`, exact: true });
  if ((await menu.count()) === 0) return buttons;
  await menu.click();
  await page.getByRole('menu').waitFor();
  return [...buttons, ...(await page.getByRole('menuitem', { disabled: false }).allInnerTexts())];
}

it.each(['viewer', 'operator', 'admin', 'owner'])(
  'offers the role %s what the server allows it',
  async (role) => {
    const page = await world.joinAs(role);
    const cookie = (await page.context().cookies())
      .map(({ name, value }) => `${name}=${value}`)
      .join('; ');
    const headers = { cookie, 'content-type': 'application/json', 'x-mainstay-csrf': '1' };
    const labels: Record<string, string[]> = {
      running: await offered(page, 'running'),
      stopped: await offered(page, 'stopped'),
    };
    for (const { cluster, label, method, path } of ACTIONS) {
      const { status } = await fetch(
        `${world.base}/api/v1/clusters/${cluster}${path}?dry_run=true`,
        { method, headers, body: '{}' },
      );
      expect([200, 403, 409, 422], `${method} ${path}`).toContain(status);
      expect(
        labels[cluster]?.some((text) => label.test(text)),
        `${label.source}, which the server answers with ${status}`,
      ).toBe(status !== 403);
    }
    await world.close(page);
  },
);
