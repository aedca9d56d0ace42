import { join } from 'node:path';
import { expect, it } from 'vitest';
import { seededWorld, SHOTS, saw, until } from './world';

const world = seededWorld();

it('shows how to install what is missing, finds a service by keyboard, and keeps the plan', async () => {
  const page = await world.newPage();
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  // Whatever this machine has, one is missing.
  await page.route('**/api/v1/engines?*', async (route) => {
    const answer = await route.fetch();
    const list = (await answer.json()) as { items: { name: string }[] };
    const items = list.items.map((e) =>
      e.name === 'mariadb' ? { ...e, available: false, versions: [], builds: [] } : e,
    );
    await route.fulfill({ response: answer, body: JSON.stringify({ ...list, items }) });
  });
  await page.goto('/p/default/clusters/new');
  const service = (name: string) => page.getByRole('radio', { name, exact: true });
  await service('PostgreSQL').waitFor();
  expect(await page.getByRole('radio').first().getAttribute('aria-label')).toBe('PostgreSQL');
  for (const part of [
    page.getByRole('button', { name: 'Continue' }),
    page.getByRole('combobox', { name: 'Version of PostgreSQL' }),
  ]) {
    const box = await part.boundingBox();
    expect(
      (box?.y ?? Infinity) + (box?.height ?? 0),
      `${String(part)} is in view`,
    ).toBeLessThanOrEqual(900);
  }
  expect(await page.getByText('How to install MariaDB').isVisible()).toBe(false);
  await page.getByText('to be installed first').click();
  await page.getByText('How to install MariaDB').click();
  expect(await service('MariaDB').count()).toBe(0);
  await page.getByRole('button', { name: 'Copy command that installs MariaDB' }).click();
  const copied = () => page.evaluate(() => navigator.clipboard.readText());
  await until(async () => saw(await copied()) === 'mainstay engine install mariadb');
  await page.screenshot({ path: join(SHOTS, 'catalogue.png') });

  await page.keyboard.press('f');
  await page.keyboard.type('valkey');
  await service('PostgreSQL').waitFor({ state: 'detached' });
  await page.getByText('PostgreSQL is selected.').waitFor();
  await page.keyboard.press('Enter');
  await until(() => service('Valkey').isChecked());
  await page
    .getByRole('group', { name: 'Category' })
    .getByRole('button', { name: 'Databases' })
    .click();
  await page.getByText('No services match these filters.').waitFor();
  await page.getByRole('button', { name: 'Clear filters' }).click();
  await service('PostgreSQL').waitFor();

  await page.getByRole('button', { name: 'Continue' }).click();
  await page.getByRole('radio', { name: /^Plan Small: 1 CPU, 2 GB memory, 20 GB disk/ }).click();
  const summary = page.getByRole('region', { name: 'Summary' });
  await summary.getByText(/^Small: 1 CPU, 2 GB memory/).waitFor();
  await page.reload();
  await summary.getByText(/^Small: 1 CPU, 2 GB memory/).waitFor();
  expect(await page.getByRole('radio', { name: /^Plan Small/ }).isChecked()).toBe(true);
  await world.close(page);
});
