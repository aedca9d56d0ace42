import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { Asking } from './pages/clusters';
import { expectComplaints, ownWorld } from './world';

const world = ownWorld();

const SECRET = 'a secret that goes in only';

it('takes another login of a storage, says at the field why one is refused, and shows none again', async () => {
  const page = await world.newPage();
  const sent: Record<string, unknown>[] = [];
  expectComplaints(page, /status of 422 .*\/storages\/cloud/);
  // A bucket that is nowhere: how it answers is played, what the page sends is looked at.
  const cloud = {
    id: 'st_cloud',
    name: 'cloud',
    kind: 's3',
    location: 's3://backups/shop',
    created_at: new Date().toISOString(),
    edition: 1,
    rekeyed: false,
  };
  await page.route('**/api/v1/storages?*', async (route) => {
    const answer = await route.fetch();
    const list = (await answer.json()) as { items: unknown[] };
    await route.fulfill({
      response: answer,
      body: JSON.stringify({ ...list, items: [...list.items, cloud] }),
    });
  });
  await page.route('**/api/v1/storages/cloud?*', (route) => {
    if (route.request().method() === 'GET')
      return route.fulfill({
        contentType: 'application/json',
        headers: { etag: '"as-it-is"' },
        body: JSON.stringify(cloud),
      });
    expect(route.request().headers()['if-match']).toBe('"as-it-is"');
    sent.push(route.request().postDataJSON() as Record<string, unknown>);
    if (sent.length > 1)
      return route.fulfill({ contentType: 'application/json', body: JSON.stringify(cloud) });
    const problem = {
      type: 'about:blank',
      title: 'Invalid',
      status: 422,
      code: 'invalid',
      detail: 'the key is cut off',
      field: 'secret_key',
    };
    return route.fulfill({
      status: 422,
      contentType: 'application/problem+json',
      body: JSON.stringify(problem),
    });
  });
  await page.goto('/p/default/storages');
  const open = async () => {
    await page.getByRole('button', { name: 'More actions for cloud' }).click();
    await page.getByRole('menuitem', { name: 'Change credentials…' }).click();
    return new Asking(page, 'Change the credentials of cloud');
  };
  const ask = await open();
  expect(await ask.button('Check and change').isDisabled()).toBe(true);
  await ask.dialog.getByRole('textbox', { name: 'Access key' }).fill('AKIANEW');
  await ask.button('Check and change').click();
  await ask.dialog.getByText('A new access key needs its secret key.').waitFor();
  const secret = ask.dialog.getByLabel('Secret key', { exact: true });
  expect(await secret.getAttribute('type')).toBe('password');
  await secret.fill(SECRET);
  await ask.button('Check and change').click();
  await ask.dialog.getByText('the key is cut off').waitFor();
  await secret.fill(`${SECRET}, whole`);
  await ask.confirm('Check and change');
  expect(sent).toEqual([
    { access_key: 'AKIANEW', secret_key: SECRET },
    { access_key: 'AKIANEW', secret_key: `${SECRET}, whole` },
  ]);
  expect(await page.content()).not.toContain(SECRET);
  const again = await open();
  for (const field of ['Access key', 'Secret key'])
    expect(await again.dialog.getByLabel(field, { exact: true }).inputValue()).toBe('');
  await again.button('Cancel').click();
  // A directory needs nothing to log in.
  await page.getByRole('button', { name: 'More actions for local' }).click();
  await page.getByRole('menuitem', { name: 'Set limits…' }).waitFor();
  expect(await page.getByRole('menuitem', { name: 'Change credentials…' }).count()).toBe(0);
  await world.close(page);
});

it('shows why a storage was not added in view, at its field', async () => {
  const bucket = createServer((_, response) =>
    response.writeHead(403).end('<Error><Code>SignatureDoesNotMatch</Code></Error>'),
  );
  await new Promise<void>((listening) => bucket.listen(0, '127.0.0.1', listening));
  onTestFinished(() => void bucket.close());
  const page = await world.newPage();
  expectComplaints(page, /status of 422 .*\/storages/);
  await page.setViewportSize({ width: 1440, height: 900 });
  await page.goto('/p/default/storages');
  await page.getByRole('button', { name: 'Add storage' }).click();
  const ask = new Asking(page, 'Add storage');
  await ask.button('Other S3').click();
  await ask.dialog.getByText('Advanced', { exact: true }).click();
  const submitFromTheEnd = async () => {
    await ask.dialog.getByText('The connection is tested').evaluate((end) => end.scrollIntoView());
    await ask.button('Check and add storage').click();
  };
  const error = ask.dialog.locator('.mantine-InputWrapper-error').first();
  const isInView = () =>
    error.evaluate((element) => {
      const box = element.getBoundingClientRect();
      return element.contains(document.elementFromPoint(box.left + 2, box.top + 2));
    });
  await submitFromTheEnd();
  await expect.poll(isInView).toBe(true);

  const endpoint = `http://127.0.0.1:${(bucket.address() as AddressInfo).port}`;
  for (const [name, text] of Object.entries({
    Name: 'cloud',
    Endpoint: endpoint,
    Bucket: 'backups',
    'Access key': 'AKIA',
  }))
    await ask.dialog.getByRole('textbox', { name, exact: true }).fill(text);
  await ask.dialog.getByLabel(/^Secret key/).fill('wrong');
  await submitFromTheEnd();
  await ask.dialog
    .locator('.mantine-InputWrapper-root', { hasText: /^Secret key/ })
    .getByText('SignatureDoesNotMatch')
    .waitFor();
  await expect.poll(isInView).toBe(true);
  expect(await error.textContent()).not.toContain('storage set');
  await page.screenshot({ path: 'e2e/out/storage-add-error.png' });

  await page.setViewportSize({ width: 390, height: 600 });
  await ask.dialog
    .getByRole('group', { name: 'Provider' })
    .evaluate((start) => start.scrollIntoView({ block: 'end' }));
  const repeated = ask.dialog.locator('[data-repeated]');
  expect(await repeated.getAttribute('data-repeated')).toMatch(
    /^Secret key: .*SignatureDoesNotMatch/,
  );
  await ask.button('Go to error').click();
  await expect.poll(isInView).toBe(true);
  await repeated.waitFor({ state: 'detached' });
  await world.close(page);
});

it('asks only for what a provider needs, and opens the advanced fields for an error', async () => {
  const page = await world.newPage();
  expectComplaints(page, /status of 422 .*\/storages/);
  // The request never reaches Mainstay, so no provider is contacted.
  let sent: unknown;
  await page.route('**/api/v1/storages?*', (route) => {
    if (route.request().method() !== 'POST') return route.fallback();
    sent = route.request().postDataJSON();
    const problem = {
      type: 'about:blank',
      title: 'Invalid',
      status: 422,
      code: 'invalid',
      detail: 'this folder is in use',
      field: 'prefix',
    };
    return route.fulfill({
      status: 422,
      contentType: 'application/problem+json',
      body: JSON.stringify(problem),
    });
  });
  await page.goto('/p/default/storages?open=true');
  const ask = new Asking(page, 'Add storage');
  await ask.button('Hetzner').click();
  await ask.dialog.getByRole('combobox', { name: 'Location', exact: true }).selectOption('hel1');
  expect(await ask.dialog.locator('input:visible, select:visible, textarea:visible').count()).toBe(
    5,
  );
  for (const [name, text] of Object.entries({
    Name: 'cloud',
    Bucket: 'backups',
    'Access key': 'id',
  }))
    await ask.dialog.getByRole('textbox', { name, exact: true }).fill(text);
  await ask.dialog.getByLabel(/^Secret key/).fill(SECRET);
  await ask.button('Check and add storage').click();
  await ask.dialog.getByText('this folder is in use').waitFor();
  expect(sent).toEqual({
    kind: 's3',
    name: 'cloud',
    endpoint: 'https://hel1.your-objectstorage.com',
    s3_region: 'hel1',
    bucket: 'backups',
    access_key: 'id',
    secret_key: SECRET,
  });
  await world.close(page);
});
