import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { Asking, Clusters } from './pages/clusters';
import { Mouse } from './pages/mouse';
import { isMissing, ownWorld, SHOTS } from './world';

const inProject = (path: string) => join(import.meta.dirname, '../..', path);
const [etcd, stub] = [inProject('.deps/etcd/usr/bin'), mkdtempSync(join(tmpdir(), 'rke2-'))];
const [bin, data] = [join(stub, 'usr/bin'), join(stub, 'data')];
for (const dir of [bin, data]) mkdirSync(dir, { recursive: true });
copyFileSync(inProject('tests/stubs/rke2'), join(bin, 'rke2'));
process.env.MAINSTAY_ENGINE_DIRS = stub;
const world = ownWorld();
afterAll(() => rmSync(stub, { recursive: true, force: true }));

it.skipIf(isMissing(etcd))(
  'attaches rke2, backs it up and leads through its restore',
  async () => {
    for (const name of ['etcd', 'etcdctl', 'etcdutl'])
      symlinkSync(realpathSync(join(etcd, name)), join(bin, name));
    const address = `127.251.${Math.floor(process.pid / 250) % 250}.${(process.pid % 250) + 1}:9345`;
    const server = spawn(
      join(bin, 'rke2'),
      ['server', `--data-dir=${data}`, `--address=${address}`],
      { detached: true, stdio: ['ignore', 'pipe', 'ignore'] },
    );
    onTestFinished(() => void process.kill(-Number(server.pid), 'SIGKILL'));
    await once(server.stdout, 'data');

    const page = await world.newPage();
    const [mouse, clusters] = [new Mouse(page), new Clusters(page)];
    const shot = (what: string) => page.screenshot({ path: join(SHOTS, `attached-${what}.png`) });
    await clusters.list();
    await mouse.press('Create cluster');
    await page.getByRole('radio', { name: 'rke2' }).click();
    await shot('catalogue');
    await mouse.press('Continue');
    const attach = new Asking(page, 'Attach rke2');
    await attach.dialog.getByRole('textbox', { name: 'Name', exact: true }).fill('kube');
    await attach.dialog.getByRole('textbox', { name: 'Data directory' }).fill(data);
    await attach.dialog.getByRole('textbox', { name: 'URL' }).fill(`https://${address}`);
    await shot('dialog');
    await attach.confirm('Attach cluster');
    await clusters.status('Running').waitFor({ timeout: 60_000 });
    await clusters.idle();
    await page.getByRole('region', { name: 'Attached cluster' }).waitFor();
    await shot('overview');

    await mouse.tab('Backups');
    await mouse.press('Back up now');
    const ask = new Asking(page, 'Back up kube');
    await ask.dialog.getByRole('textbox', { name: 'Description' }).fill('with the token');
    await ask.confirm('Back up now');
    const row = page.getByRole('row').filter({ hasText: 'with the token' });
    await row.getByRole('status', { name: 'Completed' }).waitFor({ timeout: 60_000 });
    await clusters.idle();
    await shot('backups');

    await mouse.menu(/^More actions for the backup/, 'Restore…', row);
    const steps = new Asking(page, 'Restore kube');
    await steps.dialog.getByText(/Step 1 of \d/).waitFor();
    let commands = await steps.dialog.innerText();
    while (await steps.button('Next').count()) {
      await steps.button('Next').click();
      commands += await steps.dialog.innerText();
      if (commands.includes('--cluster-reset') && !commands.includes('Step 5')) await shot('steps');
    }
    expect(commands).toMatch(/mainstay backup download[^]*--cluster-reset-restore-path/);
    await steps.confirm('Done');
    await world.close(page);
  },
  180_000,
);
