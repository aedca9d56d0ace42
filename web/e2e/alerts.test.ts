import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ownWorld, SHOTS } from './world';

const world = ownWorld();

it('shortens a warning to its first sentence and its action, and shows a critical alert whole', async () => {
  const page = await world.newPage();
  const common = { state: 'open', object_name: 'shop', raised_at: new Date() };
  const items = [
    {
      ...common,
      id: 'al_1',
      kind: 'primary_lost',
      sentence: 'the primary has crashed. No committed data was lost',
    },
    {
      ...common,
      id: 'al_2',
      kind: 'offsite_behind',
      sentence: 'the off-site copy is old. Its storage is slow; run `mainstay doctor`',
      actions: [{ kind: 'show_findings', command: 'mainstay doctor' }],
    },
  ];
  await page.route(/\/api\/v1\/alerts(\?|$)/, (route) =>
    route.fulfill({ json: { items, next: null } }),
  );
  await page.goto('/p/default/alerts');
  const alerts = page.getByRole('list', { name: 'Active alerts' });
  await alerts.getByText('No committed data was lost.').waitFor();
  await alerts.getByTitle('mainstay doctor').waitFor();
  expect(await alerts.innerText()).toContain('The off-site copy is old.');
  expect(await alerts.innerText()).not.toContain('Its storage is slow');
  await page.screenshot({ path: join(SHOTS, 'alerts-brief.png') });
  await page.setViewportSize({ width: 390, height: 844 });
  await page.screenshot({ path: join(SHOTS, 'alerts-brief-390.png') });

  await alerts.getByRole('button', { name: 'More', exact: true }).click();
  await alerts.getByText('Its storage is slow').waitFor();
  await world.close(page);
});
