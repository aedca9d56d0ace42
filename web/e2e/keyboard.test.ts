import { beforeAll, expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { ownWorld, quiet, PERSON, saw, until } from './world';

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
});

it('is used without a mouse: from the skip link to a restarted node', async () => {
  const page = await world.newPage();
  const press = (key: string) => page.keyboard.press(key);
  const focused = () => page.evaluate(() => document.activeElement?.textContent ?? '');
  await page.goto('/p/default/clusters');
  await page.getByRole('row', { name: /kept/ }).waitFor();
  await press('Tab');
  expect(await focused()).toBe('Skip to content');
  await press('Enter');
  await press('j');
  await until(async () => saw(await focused()).includes('kept'));
  await press('.');
  await page.getByRole('menuitem', { name: 'Open' }).waitFor();
  await press('Escape');
  await press('j');
  await press('k');
  await press('Enter');
  await page.getByRole('heading', { level: 1, name: /kept/ }).waitFor();
  await page.getByRole('region', { name: 'Recovery', exact: true }).waitFor();
  await press('2');
  await page.waitForURL(/\/nodes/);
  await page.getByRole('button', { name: 'Topology' }).waitFor();
  await press('e');
  await page.waitForURL(/view=topology/);
  await press('Control+k');
  await page.getByPlaceholder('Search or run').waitFor();
  await page.keyboard.type('restart kept-2');
  await page.getByRole('button', { name: /^Restart kept-2/ }).waitFor();
  await quiet(page);
  await press('Enter');
  const ask = new Asking(page, 'Restart kept-2');
  await ask.dialog.waitFor();
  await until(async () => saw(await focused()) === 'Cancel');
  await until(async () => ask.button('Restart kept-2').isEnabled());
  await press('Tab');
  await until(async () => saw(await focused()) === 'Restart kept-2');
  await press('Enter');
  await ask.dialog.waitFor({ state: 'detached' });
  await page.getByRole('region', { name: /^Operation: Restart node/ }).waitFor();
  await new Clusters(page).idle();
  await press('g');
  await press('c');
  await page.getByRole('heading', { level: 1, name: 'Clusters' }).waitFor();
  await press('?');
  await page.getByRole('dialog', { name: 'Keyboard shortcuts' }).waitFor();
  await press('Escape');
  await world.close(page);
});

it('is signed in to, backed up and restored without a mouse', async () => {
  const page = await world.newPage({ fresh: true });
  const press = (key: string) => page.keyboard.press(key);
  const role = () =>
    page.evaluate(
      () =>
        document.activeElement?.getAttribute('role') ??
        document.activeElement?.tagName.toLowerCase() ??
        '',
    );
  const named = () =>
    page.evaluate(
      () =>
        document.activeElement?.getAttribute('aria-label') ??
        document.activeElement?.textContent ??
        '',
    );
  /** Tab until the focus is where it is wanted; who has to press it fifty times is lost. */
  const reach = async (name: RegExp) => {
    for (let n = 0; n < 50; n += 1) {
      if (name.test(await named())) return;
      await press('Tab');
    }
    throw new Error(`${name} is not reached`);
  };
  await page.goto('/p/default/clusters/kept');
  await page.getByLabel('E-mail or user name').waitFor();
  await page.keyboard.type(PERSON.email);
  await press('Tab');
  await page.keyboard.type(PERSON.password);
  await press('Enter');
  await page.getByRole('region', { name: 'Recovery', exact: true }).waitFor();
  await press('b');
  const backUp = new Asking(page, 'Back up kept');
  await backUp.dialog.waitFor();
  await until(async () => saw(await named()) === 'Back up now');
  await press('Enter');
  await backUp.dialog.waitFor({ state: 'detached' });
  await new Clusters(page).idle();
  await press('r');
  const dialog = page.getByRole('dialog', { name: 'Restore kept' });
  await dialog
    .getByText('The backup is restored to a new cluster, so no data is overwritten.')
    .waitFor();
  await reach(/^Backup on the timeline|^Point in time/);
  expect(await role()).toBe('slider');
  await press('Home');
  await press('End');
  await dialog
    .getByText('The backup is restored to a new cluster, so no data is overwritten.')
    .waitFor();
  await reach(/^Restore to a new cluster/);
  await press('Escape');
  await dialog.waitFor({ state: 'detached' });
  await world.close(page);
});
