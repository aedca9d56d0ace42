import type { Page } from 'playwright-core';
import { expect, it } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { advanced } from './tour/guide';
import { quiet, seededWorld } from './world';

const world = seededWorld();

/** The words of an element and of all in it, as a reader has them. */
const words = async (page: Page, region: string) =>
  (await page.getByRole('region', { name: region, exact: true }).innerText()).replaceAll(
    /\s+/g,
    ' ',
  );

it('says the same of automatic failover before and after a cluster is created', async () => {
  const page = await world.newPage();
  await page.goto('/p/default/clusters/new?step=3&name=shop');
  await advanced(page);
  await quiet(page);
  const wizard = await page.getByRole('main').innerText();
  await new Clusters(page).open('kept');
  const said = 'If the primary does not come back, a replica takes over automatically.';
  expect(wizard).toContain(said);
  await expect.poll(() => words(page, 'Protection')).toContain(said);
  await expect.poll(() => page.getByRole('switch', { name: 'Automatic failover' }).count()).toBe(1);
  await world.close(page);
});

it('names the time zone of the backup that a new cluster gets, wherever the reader is', async () => {
  const page = await world.newPage({ timeZone: 'Asia/Tokyo' });
  await page.goto('/p/default/clusters/new');
  await page
    .getByRole('region', { name: 'Summary' })
    .getByText(/every day at 03:00 \((UTC|[A-Z]\w+\/\w+)\)/)
    .waitFor();
  await world.close(page);
});

it('is no alarm that only this server can connect', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  await clusters.open('kept');
  await expect.poll(() => words(page, 'Connect')).toContain('Only this server can connect');
  await page.getByRole('button', { name: 'Allow network access…' }).click();
  const ask = new Asking(page, 'Allow network access to kept');
  await expect.poll(() => ask.dialog.getByRole('listitem').count(), { timeout: 30_000 }).toBe(3);
  await ask.button('Cancel').click();
  await clusters.open('kept', 'access');
  await page.getByText(/^Only this server can connect: 127\./).waitFor();
  expect(await page.getByText('Any IP address can connect').count()).toBe(0);
  await world.close(page);
});

it('opens a restore over the page that one is on, and counts no replica as lost', async () => {
  const page = await world.newPage();
  const clusters = new Clusters(page);
  for (const tab of ['', 'restores']) {
    await clusters.open('kept', tab);
    await page.getByRole('main').getByRole('button', { name: 'Restore…' }).click();
    const dialog = page.getByRole('dialog', { name: 'Restore kept' });
    await dialog.getByRole('radio', { name: /^This cluster/ }).click();
    await dialog.getByText(/All changes to kept since/).waitFor();
    expect(new URL(page.url()).pathname).toBe(`/p/default/clusters/kept${tab && `/${tab}`}`);
    expect(await dialog.getByRole('list').first().innerText()).not.toMatch(/replica/i);
    await page.keyboard.press('Escape');
    await dialog.waitFor({ state: 'detached' });
  }
  await world.close(page);
});

it('is an alert only where something is lost', async () => {
  const page = await world.newPage();
  await new Clusters(page).open('kept');
  await page.getByRole('button', { name: 'Back up now' }).first().click();
  await page.getByRole('dialog', { name: 'Back up kept' }).waitFor();
  expect(await page.getByRole('alertdialog').count()).toBe(0);
  await new Asking(page, 'Back up kept').button('Cancel').click();
  await page.getByRole('button', { name: /^Delete cluster…/ }).click();
  await page.getByRole('alertdialog', { name: 'Delete kept' }).waitFor();
  await world.close(page);
});

it.each([
  ['clusters/kept/nodes', 'Nodes of kept'],
  ['clusters/kept/backups', 'Backups'],
  ['backups', 'Backups'],
])('cuts off no column of %s at 1280 pixels', async (path, caption) => {
  const page = await world.newPage({ width: 1280 });
  await page.goto(`/p/default/${path}`);
  const table = page.getByRole('table', { name: caption, exact: true });
  await table.waitFor();
  await quiet(page);
  expect(
    await table.evaluate(({ parentElement: place }) => place!.scrollWidth - place!.clientWidth),
  ).toBe(0);
  await world.close(page);
});

it('keeps names whole, and shows a week of backups with its legend on a phone', async () => {
  const wide = await world.newPage();
  await wide.goto('/p/default/backups');
  const name = wide
    .getByRole('region', { name: 'Backups', exact: true })
    .getByRole('link', { name: 'kept', exact: true })
    .first();
  expect(await name.evaluate((link) => getComputedStyle(link).whiteSpace)).toBe('nowrap');
  await world.close(wide);
  const page = await world.newPage({ width: 390 });
  await page.goto('/p/default/backups');
  const days = page.getByRole('region', { name: 'Backups of the last 7 days' });
  await days.getByText('today').waitFor();
  expect(await days.evaluate((place) => place.scrollWidth - place.clientWidth)).toBe(0);
  // No column lies below the names.
  const [left, first] = await days.evaluate((place) => [
    place.querySelector('tbody th')!.getBoundingClientRect().right,
    place.querySelector('tbody td')!.getBoundingClientRect().left,
  ]);
  expect(first!).toBeGreaterThanOrEqual(left! - 1);
  await expect.poll(() => page.getByText('in progress').isVisible()).toBe(true);
  await world.close(page);
});
