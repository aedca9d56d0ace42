import { existsSync, realpathSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { expect, it } from 'vitest';
import type { Credentials, Member } from '../src/api/schema';
import { Asking } from './pages/clusters';
import { expectComplaints, isMissing, ownWorld, saw, SHOTS, until } from './world';

const KEYCLOAK = join(import.meta.dirname, '../../.deps/keycloak');
if (existsSync(KEYCLOAK)) process.env.MAINSTAY_ENGINE_DIRS = realpathSync(KEYCLOAK);
const world = ownWorld('administrator', ['--task-period=refresh_sso=2s']);

const SECRET = 'the-client-secret';
const ANN = {
  username: 'ann',
  email: 'ann@example.org',
  emailVerified: true,
  firstName: 'Ann',
  lastName: 'Lee',
  enabled: true,
};
const PASSWORD = 'her password';

/** Keycloak as a cluster of this Mainstay. Its address is another site to the browser. */
class Keycloak {
  readonly url: string;
  private readonly login: Credentials;

  constructor() {
    world.cli('cluster', 'create', 'login', '--engine', 'keycloak', '--mode', 'single');
    this.login = JSON.parse(
      world.cli('cluster', 'credentials', 'login', '--output', 'json'),
    ) as Credentials;
    this.url = `http://${this.login.host}:${this.login.port}`;
  }

  /** Calls the admin API, and returns the ID of what was created. */
  async call(method: 'POST' | 'PUT' | 'DELETE', path: string, body: object = {}): Promise<string> {
    const form = new URLSearchParams({
      grant_type: 'password',
      client_id: 'admin-cli',
      username: this.login.user,
      password: this.login.password,
    });
    const granted = await fetch(`${this.url}/realms/master/protocol/openid-connect/token`, {
      method: 'POST',
      body: form,
    });
    const { access_token } = (await granted.json()) as { access_token: string };
    const headers = { authorization: `Bearer ${access_token}`, 'content-type': 'application/json' };
    const answer = await fetch(`${this.url}/admin/realms${path}`, {
      method,
      headers,
      body: JSON.stringify(body),
    });
    if (!answer.ok) throw new Error(`${method} ${path}: ${answer.status} ${await answer.text()}`);
    return answer.headers.get('location')?.split('/').at(-1) ?? '';
  }
}

/** As the manual describes it. A refresh token works once. */
function realm(redirectUri: string) {
  const config = {
    'claim.name': 'groups',
    'full.path': 'true',
    'id.token.claim': 'true',
    'userinfo.token.claim': 'true',
  };
  const protocolMappers = [
    {
      name: 'groups',
      protocol: 'openid-connect',
      protocolMapper: 'oidc-group-membership-mapper',
      config,
    },
  ];
  const attributes = { 'pkce.code.challenge.method': 'S256' };
  const client = {
    clientId: 'mainstay',
    protocol: 'openid-connect',
    publicClient: false,
    secret: SECRET,
    redirectUris: [redirectUri],
    attributes,
    protocolMappers,
  };
  return { realm: 'staff', enabled: true, revokeRefreshToken: true, clients: [client] };
}

async function setUpProvider(page: Page, issuer: string) {
  await page.getByRole('button', { name: 'Set up provider' }).click();
  const provider = new Asking(page, 'Identity provider');
  await provider.dialog.getByRole('textbox', { name: 'Name', exact: true }).fill('Keycloak');
  await provider.dialog.getByLabel('Issuer URL').fill(issuer);
  await provider.dialog.getByLabel('Client ID').fill('mainstay');
  await provider.dialog.getByLabel('Client secret', { exact: true }).fill(SECRET);
  await provider.confirm('Save');
  await page.getByRole('button', { name: 'Map group' }).click();
  const mapping = new Asking(page, 'Map a group');
  await mapping.dialog.getByRole('textbox', { name: 'Group' }).fill('dba');
  await mapping.dialog.getByRole('combobox', { name: 'Role' }).selectOption('operator');
  await mapping.confirm('Map group');
  await page.getByRole('row', { name: /dba.*default.*operator/ }).waitFor();
}

/** The status of `GET /me` with the page's session. */
const sessionStatus = async (page: Page) => saw((await page.request.get('/api/v1/me')).status());

function roleOfAnn() {
  const members = JSON.parse(world.cli('member', 'list', '--output', 'json')) as Member[];
  return members.find((member) => member.name === ANN.username)?.role;
}

it.skipIf(isMissing(KEYCLOAK))(
  'signs in with Keycloak, gets a role by a group, and loses it',
  { timeout: 600_000 },
  async () => {
    const keycloak = new Keycloak();
    const administrator = await world.newPage();
    await administrator.goto('/sso');
    await keycloak.call(
      'POST',
      '',
      realm(await administrator.getByRole('textbox', { name: 'the redirect URI' }).inputValue()),
    );
    const group = await keycloak.call('POST', '/staff/groups', { name: 'dba' });
    const user = await keycloak.call('POST', '/staff/users', {
      ...ANN,
      credentials: [{ type: 'password', value: PASSWORD, temporary: false }],
    });
    const membership = `/staff/users/${user}/groups/${group}`;
    await keycloak.call('PUT', membership);
    await setUpProvider(administrator, `${keycloak.url}/realms/staff`);

    const ann = await world.newPage({ fresh: true });
    expectComplaints(ann, new RegExp(keycloak.url), /status of 40[134] /);
    const signIn = async () => {
      await ann.context().clearCookies();
      await ann.goto('/p/default/members');
      await ann.getByRole('button', { name: 'Sign in with Keycloak' }).click();
      await ann.locator('#kc-form-login #username').fill(ANN.username);
      await ann.locator('#kc-form-login #password').fill(PASSWORD);
      await ann.locator('#kc-login').click();
    };
    await signIn();
    await ann.getByRole('row', { name: /ann@example.org.*operator by group/ }).waitFor();
    expect(roleOfAnn()).toBe('operator');
    await administrator.getByRole('row', { name: /ann.*\/dba/ }).waitFor();
    await administrator.screenshot({ path: join(SHOTS, 'sso.png'), fullPage: true });

    await keycloak.call('DELETE', membership);
    await until(async () => (await sessionStatus(ann)) === 401);
    expect(roleOfAnn()).toBeUndefined();
    await signIn();
    await ann.getByText(/ann has no role in Mainstay/i).waitFor();

    await keycloak.call('PUT', membership);
    await signIn();
    await ann.getByRole('heading', { level: 1, name: 'Members' }).waitFor();
    expect(await sessionStatus(ann)).toBe(200);
    await keycloak.call('PUT', `/staff/users/${user}`, { ...ANN, enabled: false });
    await until(async () => (await sessionStatus(ann)) === 401);
    expect(world.cli('sso', 'accounts')).toContain('no longer confirms');
  },
);
