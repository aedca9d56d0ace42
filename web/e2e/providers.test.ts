import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Cloud, ETCD } from './cloud';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { Terminal } from './pages/terminal';
import { expectComplaints, isMissing, SHOTS, World } from './world';

const isRoot = process.getuid?.() === 0;
if (!isRoot) process.stderr.write('\nMISSING root, which the mock cloud needs\n');

const shot = (page: Page, name: string, fullPage = false) =>
  page.screenshot({ path: join(SHOTS, `providers-${name}.png`), fullPage });

/** Waits for the end of the operation that a dialog follows, and closes the dialog. */
async function succeeds(page: Page, title: string | RegExp, name: string) {
  const following = new Asking(page, title);
  const end = following.dialog.getByRole('status', { name: /^(Succeeded|Failed|Stuck)$/ }).first();
  await end.waitFor({ timeout: 180_000 });
  await shot(page, name);
  expect(await end.innerText(), await following.dialog.innerText()).toBe('Succeeded');
  await following.confirm('Close');
}

describe.skipIf(!isRoot || isMissing('/usr/bin/sudo', '/usr/sbin/nft', '/usr/sbin/sshd', ETCD))(
  'at a mock of Hetzner',
  () => {
    const cloud = new Cloud();
    let world: World;

    beforeAll(async () => {
      await cloud.start();
      // The wizard prefers this version, as it gets Debian's security fixes.
      cloud.install('postgres@17');
      world = new World(cloud.server);
      await world.open();
    });
    afterAll(async () => {
      await world?.shut();
      await cloud.stop();
    });

    async function choosePlan(page: Page, name: string) {
      const { region, plan, sold_out_plan } = cloud.facts;
      await page.getByRole('combobox', { name: 'Region' }).click();
      await page.getByRole('option', { name: new RegExp(`^${region}`) }).click();
      await page.getByRole('combobox', { name: 'Plan' }).click();
      await page
        .getByRole('option', { name: new RegExp(`^${sold_out_plan}:.*Unavailable`) })
        .waitFor();
      await shot(page, name);
      await page.getByRole('option', { name: new RegExp(`^${plan}:`) }).click();
      return Number(
        /([\d.]+) EUR per month/.exec(await page.getByText(/^One machine costs/).innerText())?.[1],
      );
    }

    it('adds a provider and checks it', async () => {
      const page = await world.newPage();
      await page.goto('/p/default/clusters/new?step=2&engine=postgres');
      await page.getByRole('link', { name: 'Add a provider' }).click();
      await page.getByText(/^No providers yet/).waitFor();
      await shot(page, 'none', true);
      await page.getByRole('button', { name: 'Add provider' }).click();
      const add = new Asking(page, 'Add provider');
      await add.dialog.getByRole('textbox', { name: 'Name' }).fill('cloud');
      await add.dialog.getByLabel('API token').fill(cloud.facts.token);
      await add.dialog.getByText('More options').click();
      await add.dialog.getByRole('textbox', { name: 'API endpoint' }).fill(cloud.facts.endpoint);
      await shot(page, 'add');
      await add.confirm('Add provider');
      const card = page.getByRole('region', { name: 'Provider cloud' });
      await card.getByRole('status', { name: 'Experimental' }).waitFor();
      await new Mouse(page).menu('More actions for provider cloud', 'Check');
      await card.getByText(/^The check only reads/).waitFor();
      await shot(page, 'checked', true);

      await page.getByRole('button', { name: 'Add host' }).click();
      const host = new Asking(page, 'Add host');
      await host.dialog.getByRole('radio', { name: 'At a provider' }).check();
      await host.dialog.getByRole('textbox', { name: 'Name' }).fill('rented');
      const price = await choosePlan(page, 'host-plans');
      await host.button('Continue').click();
      await host.dialog
        .getByText(`rented from cloud in ${cloud.facts.region}, for ${price.toFixed(2)} EUR`)
        .waitFor();
      await shot(page, 'host-plan');
      await host.confirm('Cancel');
      expect(cloud.state()).toEqual({ running: 0, violations: [] });
      await world.close(page);
    });

    it(
      'creates a cluster on new machines, and removes a replica with its machine',
      { timeout: 600_000 },
      async () => {
        const page = await world.newPage();
        const [mouse, clusters, terminal] = [
          new Mouse(page),
          new Clusters(page),
          new Terminal(page),
        ];
        await page.goto('/p/default/clusters/new?step=2&engine=postgres');
        await page.getByRole('radio', { name: 'New machines' }).click();
        const price = await choosePlan(page, 'wizard-plans');
        await shot(page, 'wizard');
        await mouse.press('Continue');
        await page.getByRole('textbox', { name: 'Name' }).fill('shop');
        await page.getByRole('combobox', { name: 'Replicas' }).selectOption('2');
        const summary = page.getByRole('region', { name: 'Summary' });
        await summary.getByText(/^3 new machines/).waitFor();
        const total = Number(
          /([\d.]+) EUR per month/.exec(await summary.getByText(/^Total: /).innerText())?.[1],
        );
        expect(total).toBeCloseTo(3 * price, 1);
        await shot(page, 'wizard-name');
        await mouse.press('Create cluster');
        await page.getByRole('region', { name: /^Operation: Create cluster/ }).waitFor();
        await shot(page, 'creating');
        await clusters.status('Running').waitFor({ timeout: 240_000 });
        await clusters.idle();
        expect(cloud.state()).toEqual({ running: 3, violations: [] });

        await terminal.open('shop');
        await terminal.type("create table t as select 'ren' || 'ted' as word;");
        await terminal.sees('SELECT 1');
        await terminal.type('select * from t;');
        await terminal.sees('rented');

        // The disks of test hosts may be smaller than the plan's.
        expectComplaints(page, /status of 409 .*\/nodes\?/);
        await clusters.open('shop', 'nodes');
        await mouse.press(/^Add (node|replica)/);
        const add = new Asking(page, 'Add a node to shop');
        await add.dialog.getByRole('radio', { name: 'New machine' }).check();
        await choosePlan(page, 'node-plans');
        await add.dialog.getByText(/rented from cloud/).waitFor();
        await shot(page, 'add-node');
        await add.confirm('Cancel');

        await mouse.menu('More actions for shop-3', 'Remove…');
        const remove = new Asking(page, 'Remove shop-3');
        await remove.dialog.getByText(/is left without nodes, and costs/).waitFor();
        await remove.dialog.getByRole('checkbox', { name: 'Also destroy the machine' }).check();
        await remove.dialog.getByText(/and its disk will be destroyed/).waitFor();
        await remove.type('shop-3');
        await shot(page, 'remove-node');
        await remove.button('Remove shop-3').click();
        await succeeds(page, /^Remove node and its machine/, 'destroyed');
        expect(cloud.state()).toEqual({ running: 2, violations: [] });

        await mouse.go('Hosts');
        await expect
          .poll(
            () =>
              page
                .getByRole('table', { name: 'Machines' })
                .getByRole('status', { name: 'In use' })
                .count(),
            { timeout: 30_000 },
          )
          .toBe(2);
        await shot(page, 'machines', true);
        await world.close(page);
      },
    );

    it('adds a host over SSH after its fingerprint is confirmed', async () => {
      const page = await world.newPage();
      const mouse = new Mouse(page);
      expectComplaints(page, /status of 409 .*\/api\/v1\/hosts/);
      await page.goto('/p/default/hosts');
      await mouse.press('Add host');
      const add = new Asking(page, 'Add host');
      const key = await add.dialog
        .getByRole('textbox', { name: 'Mainstay’s public key' })
        .inputValue();
      const { address, fingerprint } = cloud.control<{ address: string; fingerprint: string }>(
        'host',
        { authorized_key: key },
      );
      await add.dialog.getByRole('textbox', { name: 'Name' }).fill('own');
      await add.dialog.getByRole('textbox', { name: 'SSH login' }).fill(`root@${address}`);
      await shot(page, 'ssh');
      await add.button('Continue').click();
      await add.dialog.getByText(fingerprint).waitFor();
      expect(await add.button('Continue').isDisabled()).toBe(true);
      await shot(page, 'ssh-fingerprint');
      await add.dialog.getByRole('checkbox', { name: 'The fingerprints are the same' }).check();
      await add.button('Continue').click();
      await add.dialog.getByText(/will join as host own/).waitFor();
      await shot(page, 'ssh-plan');
      await add.button('Add host').click();
      await succeeds(page, 'Add host', 'ssh-added');
      await page
        .getByRole('region', { name: 'Host own', exact: true })
        .getByRole('status', { name: 'Ready' })
        .waitFor();

      await mouse.menu('More actions for own', 'SSH login…');
      const login = new Asking(page, 'SSH login of own');
      await shot(page, 'ssh-login');
      await login.confirm('Save');

      await mouse.press('Upgrade hosts…');
      const upgrade = new Asking(page, 'Upgrade hosts');
      await upgrade.dialog.getByText(/^No host will be upgraded/).waitFor();
      await shot(page, 'upgrade');
      await upgrade.confirm('Close');
      expect(cloud.state().violations).toEqual([]);
      await world.close(page);
    });
  },
);
