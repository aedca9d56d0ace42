import { beforeAll, expect, it } from 'vitest';
import type { Page } from 'playwright-core';
import { Asking } from './pages/clusters';
import { expectComplaints, ownWorld, PERSON, SHOTS } from './world';

const world = ownWorld();
const empty = ownWorld('nobody');

beforeAll(() => {
  world.cli('project', 'create', 'lab');
});

function invite(name: string): string {
  const args = ['--role', 'viewer', '--project', 'lab', '--output', 'json'];
  const output = world.cli('member', 'invite', `${name}@example.org`, ...args);
  return (JSON.parse(output) as { url: string }).url;
}

const heading = (page: Page, name: string) => page.getByRole('heading', { level: 1, name });

async function join(page: Page, name: string) {
  await page.getByRole('textbox', { name: 'Name', exact: true }).fill(name);
  await page.getByLabel('Password', { exact: true }).fill('a staple of horses');
  await page.getByRole('button', { name: 'Join' }).click();
  await page.waitForURL('**/p/lab/clusters');
}

async function signIn(page: Page, name: string) {
  await page.goto('/sign-in');
  await page.getByLabel('E-mail or user name').fill(name);
  await page.getByLabel('Password', { exact: true }).fill('a staple of horses');
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
}

/** Signs in a new viewer of the project `lab`, who is no member of `default`. */
async function joinLab(name: string): Promise<Page> {
  const page = await world.newPage({ fresh: true });
  await page.goto(invite(name));
  await join(page, name);
  return page;
}

it('keeps a member in their project on pages outside of projects', async () => {
  const page = await joinLab('kim');
  const clusters = page
    .getByRole('navigation', { name: 'Main' })
    .getByRole('link', { name: 'Clusters' });
  for (const path of ['/me', '/users', '/sso']) {
    await page.goto(path);
    await expect
      .poll(() => clusters.getAttribute('href'), { message: path })
      .toBe('/p/lab/clusters');
  }
  expectComplaints(page, /status of 404 .*nowhere/);
  await page.goto('/nowhere');
  await page.getByRole('link', { name: 'All clusters' }).click();
  await page.waitForURL('**/p/lab/clusters');
  await world.close(page);
});

it('leads back from a project of which the user is no member', async () => {
  const page = await joinLab('lee');
  await page.goto('/p/default/storages');
  await heading(page, 'Project not found').waitFor();
  await page.screenshot({ path: `${SHOTS}/project-not-found.png` });
  await page.getByRole('link', { name: 'Go to lab' }).click();
  await heading(page, 'Clusters').waitFor();

  await page.goto('/me');
  await heading(page, 'Profile').waitFor();
  expectComplaints(page, /status of 40[134]/);
  world.cli('member', 'remove', 'lee', '--project', 'lab', '--yes');
  // The removal from the last project ends the user's sessions.
  await signIn(page, 'lee');
  await heading(page, 'You are not in any project').waitFor();
  await page.goto('/me');
  await heading(page, 'Profile').waitFor();
  await world.close(page);
});

it('opens an operation from the audit log in its own project', async () => {
  world.cli('cluster', 'create', 'trial', '--engine', 'valkey', '--project', 'lab');
  const page = await world.newPage();
  await page.goto('/p/default/audit');
  await page.getByLabel('Whole installation').click();
  await page.getByRole('row', { name: /trial/ }).last().getByRole('link').first().click();
  await page.getByRole('link', { name: 'View operation' }).click();
  await page.waitForURL('**/p/lab/operations?*');
  await page.getByRole('dialog').getByText('trial').first().waitFor();
  await world.close(page);
});

it('keeps an invitation over a reload, and takes another link in the same tab', async () => {
  const page = await world.newPage({ fresh: true });
  await page.goto(invite('max'));
  const invited = page.getByText('You are invited to the project lab as viewer.');
  await invited.waitFor();
  await page.reload();
  await invited.waitFor();
  expect(page.url()).not.toContain('token');

  expectComplaints(page, /status of 40[14] .*welcome\/look/);
  await page.goto('/welcome#token=unknown');
  await page.getByText('This link was already used or has expired').waitFor();
  await page.goto(invite('ned'));
  await join(page, 'ned');
  await world.close(page);
});

it('keeps the first link over a reload', async () => {
  const page = await empty.newPage({ fresh: true });
  const button = page.getByRole('button', { name: 'Create administrator' });
  await page.goto(empty.server.link);
  await button.waitFor();
  await page.reload();
  await button.waitFor();
  await empty.close(page);
});

it('promotes, disables, enables and deletes a user, and shows what ends', async () => {
  await world.close(await joinLab('pat'));
  const page = await world.newPage();
  await page.goto('/users');
  const row = page.getByRole('row', { name: /pat@example/ });
  const open = async (name: string, action: string, expected = `User ${name} will`) => {
    await page.getByRole('button', { name: `More actions for ${name}` }).click();
    await page.getByRole('menuitem', { name: `${action}…` }).click();
    const ask = new Asking(page, `${action}: ${name}`);
    await ask.dialog.getByText(expected).first().waitFor();
    return ask;
  };

  expectComplaints(page, /status of 409/);
  const last = await open(PERSON.name, 'Remove administrator rights', 'is the last administrator');
  expect(await last.button('Remove administrator rights').isDisabled()).toBe(true);
  await last.confirm('Cancel');

  await (await open('pat', 'Make administrator')).confirm('Make administrator');
  await row.getByText('administrator', { exact: true }).waitFor();
  await (await open('pat', 'Disable user')).confirm('Disable user');
  await row.getByText('administrator, disabled').waitFor();
  await (await open('pat', 'Enable user')).confirm('Enable user');
  await row.getByText('administrator', { exact: true }).waitFor();

  // A link that the user has made ends with the user, and the plan names it.
  const pat = await world.newPage({ fresh: true });
  await signIn(pat, 'pat');
  await heading(pat, 'Clusters').waitFor();
  await pat.goto('/p/lab/members');
  await pat.getByRole('button', { name: 'Invite member' }).click();
  await pat.getByRole('textbox', { name: 'E-mail' }).fill('friend@example.org');
  await pat.getByRole('button', { name: 'Invite', exact: true }).click();
  await pat.getByRole('button', { name: 'I have copied it' }).waitFor();
  await world.close(pat);

  const deletion = await open('pat', 'Delete user');
  expect(await deletion.dialog.innerText()).toContain('friend@example.org');
  await page.screenshot({ path: `${SHOTS}/user-delete.png` });
  await deletion.dialog.getByRole('textbox').fill('pat');
  await deletion.confirm('Delete user');
  await row.waitFor({ state: 'detached' });
  await world.close(page);
});
