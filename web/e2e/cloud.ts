import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { chmodSync, mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { BINARY, Server } from './server';

const ROOT = join(import.meta.dirname, '../..');
export const ETCD = join(ROOT, '.deps/etcd');
/** Inside the mock's network, where nothing else listens. */
const PORT = 8420;
const FIRST = '203.0.113.1';

type Facts = Record<
  'namespace' | 'endpoint' | 'control' | 'token' | 'region' | 'plan' | 'sold_out_plan',
  string
> & { forwarded: number };

interface State {
  machines: { gone: boolean; is_bystander: boolean }[];
  violations: string[];
  touched_bystanders: unknown[];
}

/** The mock of Hetzner in tests/cloud, and a Mainstay in its network, which has no way out. */
export class Cloud {
  facts!: Facts;
  server!: Server;
  private mock?: ChildProcess;
  private dir = '';

  async start() {
    this.dir = mkdtempSync(join(tmpdir(), 'mainstay-web-cloud-'));
    chmodSync(this.dir, 0o755);
    const etcd = realpathSync(ETCD);
    const args = [
      join(ROOT, 'tests/cloud/cloud.py'),
      '--kind',
      'hetzner',
      '--dir',
      this.dir,
      '--program',
      BINARY,
      '--forward',
      String(PORT),
    ];
    const mock = spawn('python3', args, {
      env: { ...process.env, MAINSTAY_ENGINE_DIRS: etcd },
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    this.mock = mock;
    this.facts = await new Promise((resolve, reject) => {
      createInterface(mock.stdout).once('line', (line) => resolve(JSON.parse(line) as Facts));
      mock
        .once('error', reject)
        .once('exit', (code) => reject(new Error(`the mock cloud ended with ${code}`)));
    });
    this.server = new Server(this.facts.namespace, ['--host-address', FIRST, '--engine-dir', etcd]);
    await this.server.start(PORT);
    this.server.base = `http://127.0.0.1:${this.facts.forwarded}`;
    await this.server.signUp();
  }

  /** Downloads outside, and installs inside. */
  install(engine: string) {
    const file = join(this.dir, 'engines.tar');
    execFileSync(BINARY, ['engine', 'bundle', engine, '--file', file], {
      timeout: 200_000,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    this.inside(
      BINARY,
      'engine',
      'install',
      '--from',
      file,
      '--server',
      `http://127.0.0.1:${PORT}`,
      '--token',
      this.server.token,
    );
  }

  control<T>(call: string, body?: object): T {
    return JSON.parse(
      this.inside(
        'curl',
        '-sSf',
        '--noproxy',
        '*',
        ...(body ? ['-d', JSON.stringify(body)] : []),
        `${this.facts.control}/${call}`,
      ),
    ) as T;
  }

  /** How many of Mainstay's machines run, and what Mainstay did wrong. */
  state() {
    const { machines, violations, touched_bystanders } = this.control<State>('state');
    return {
      running: machines.filter((m) => !m.gone && !m.is_bystander).length,
      violations: [...violations, ...touched_bystanders],
    };
  }

  private inside(...command: string[]): string {
    return execFileSync('nsenter', [`--net=${this.facts.namespace}`, ...command], {
      encoding: 'utf8',
      timeout: 200_000,
      maxBuffer: 2 ** 26,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
  }

  async stop() {
    try {
      await this.server?.stop();
    } finally {
      const mock = this.mock;
      if (mock?.exitCode === null && mock.signalCode === null)
        await new Promise((resolve) => mock.once('exit', resolve).stdin?.end());
      if (this.dir) rmSync(this.dir, { recursive: true, force: true });
    }
  }
}
