import { execFileSync, spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { afterAll, expect, it } from 'vitest';
import { Asking } from './pages/clusters';
import { BINARY } from './server';
import { expectComplaints, isMissing, ownWorld, PERSON, saw, until } from './world';

const OATHTOOL = '/usr/bin/oathtool';
const missing = isMissing(OATHTOOL);
const world = ownWorld();
/** The command line's own directory: it has no token and knows no server. */
const home = mkdtempSync(join(tmpdir(), 'mainstay-login-'));
const env = { HOME: home, USER: 'ada' };

afterAll(() => {
  rmSync(home, { recursive: true, force: true });
});

/** The code of the next time step is accepted too, so nobody waits for an unused one. */
function oathtool(secret: string, secondsAhead = 0): string {
  const now = Math.floor(Date.now() / 1000) + secondsAhead;
  return execFileSync(OATHTOOL, ['--totp', '--base32', `--now=@${now}`, secret], {
    encoding: 'utf8',
  }).trim();
}

function mainstay(...args: string[]): string {
  return execFileSync(BINARY, [...args, '--server', world.base], {
    env,
    encoding: 'utf8',
    timeout: 60_000,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
}

async function enterPassword(page: Page) {
  expectComplaints(page, /status of 403 .*\/api\/v1\/session/);
  await page.getByLabel('E-mail or user name').fill(PERSON.email);
  await page.getByLabel('Password', { exact: true }).fill(PERSON.password);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
}

const codeField = (page: Page) => page.getByRole('textbox', { name: 'Code', exact: true });

async function enterCode(page: Page, code: string) {
  await codeField(page).fill(code);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
}

it.skipIf(missing)(
  'sets up a second factor, and signs the command line in through a browser that asks for it',
  async () => {
    const profile = await world.newPage();
    await profile.goto('/me');
    await profile.getByRole('button', { name: 'Set up…' }).click();
    const ask = new Asking(profile, 'Set up a second factor');
    await ask.dialog.getByLabel('Password', { exact: true }).fill(PERSON.password);
    await ask.button('Continue').click();
    const secret = await profile.getByRole('textbox', { name: 'the secret' }).inputValue();
    await until(() =>
      profile
        .getByRole('img', { name: 'QR code of the secret' })
        .evaluate((image) => (image as HTMLImageElement).naturalWidth > 0),
    );
    await codeField(profile).fill(oathtool(secret));
    await new Asking(profile, 'Add Mainstay to your app').confirm('Enable second factor');
    await profile.getByText('You have 10 recovery codes left.').waitFor();
    await world.close(profile);

    const login = spawn(BINARY, ['login', '--server', world.base, '--timeout', '3m'], {
      env,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    let said = '';
    login.stderr.on('data', (chunk: Buffer) => {
      said += chunk.toString();
    });
    const ended = new Promise((resolve) => login.once('close', resolve));
    const prompt = /Open (\S+) in a browser and enter the code (\S+)\n/;
    await until(async () => prompt.test(saw(said)));
    const [, url = '', code = ''] = prompt.exec(said) ?? [];
    const page = await world.newPage({ fresh: true });
    await page.goto(url);
    await enterPassword(page);
    await enterCode(page, oathtool(secret, 30).replace(/^\d{3}/, '$& '));
    await page.getByRole('heading', { level: 1, name: 'Sign in a command line' }).waitFor();
    await codeField(page).fill(code.toLowerCase());
    await page.getByRole('button', { name: 'Continue' }).click();
    await page.getByText('From address').waitFor();
    await page.getByRole('button', { name: 'Approve' }).click();
    expect(await ended, said).toBe(0);

    const file = join(home, '.config/mainstay/logins.json');
    expect(statSync(file).mode & 0o777).toBe(0o600);
    expect(JSON.parse(mainstay('user', 'me', '--output', 'json'))).toMatchObject({
      kind: 'user',
      name: PERSON.name,
    });
    await page.goto('/me');
    await page.getByText(/^Command line of ada@/).waitFor();
    const [stored] = JSON.parse(readFileSync(file, 'utf8')) as { token: string }[];
    mainstay('logout');
    expect(readFileSync(file, 'utf8')).toBe('[]');
    expect(
      (
        await fetch(`${world.base}/api/v1/me`, {
          headers: { authorization: `Bearer ${stored?.token}` },
        })
      ).status,
    ).toBe(401);

    await page.goto('/users');
    await page.getByRole('row', { name: /Ada.*Enabled/ }).waitFor();
    await page.getByRole('button', { name: 'Require…' }).click();
    await new Asking(page, 'Require a second factor').confirm('Require');
    await page.getByText('Every sign-in with a password needs a second factor.').waitFor();
    await world.close(page);
  },
);

it.skipIf(missing)(
  'lets in a user whose required second factor was reset only with a new one',
  async () => {
    world.cli('second-factor', 'require', 'on');
    world.cli('second-factor', 'reset', PERSON.email);
    const page = await world.newPage({ fresh: true });
    await page.goto('/sign-in');
    await enterPassword(page);
    const secret = await page.getByRole('textbox', { name: 'the secret' }).inputValue();
    expect((await page.request.get('/api/v1/me')).status()).toBe(401);
    await enterCode(page, oathtool(secret));
    await page.getByRole('heading', { level: 1, name: 'Clusters' }).waitFor();
    await world.close(page);
  },
);
