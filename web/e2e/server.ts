import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { saw, until } from './wait';

export const BINARY =
  process.env.MAINSTAY_BIN ?? join(import.meta.dirname, '../../target/debug/mainstay');
/** No backup starts by the clock. Except in `make soak`, nothing else starts that a test did not ask for, and no backup starves. */
const FLAGS = process.env.MAINSTAY_SOAK
  ? ['--disable-task=schedule']
  : [
      '--disable-task=schedule,self_backup,scrub,refresh',
      '--task-period=archive_wal=3s',
      '--backup-priority=normal',
    ];
const disablesTasks = (flag: string) => flag.startsWith('--disable-task=');
/** A test's own list of disabled tasks replaces the usual one. */
const withTasks = (flags: string[]) => [
  ...FLAGS.filter((flag) => !disablesTasks(flag) || !flags.some(disablesTasks)),
  ...flags,
];
/** In a test's flags, it gives clusters the default protection, as users have it. Other tests set up what they need. */
export const PROTECTED = 'protected';
const withDefaults = (flags: string[]) =>
  flags.includes(PROTECTED)
    ? withTasks(flags.filter((flag) => flag !== PROTECTED))
    : ['--no-default-protection', ...withTasks(flags)];
const RUNNING = /Mainstay is running at (\S+) /;

export const PERSON = { name: 'Ada', email: 'ada@example.org', password: 'correct horse battery' };

/** What a signed-in browser holds. */
export interface Session {
  cookies: {
    name: string;
    value: string;
    domain: string;
    path: string;
    expires: number;
    httpOnly: boolean;
    secure: boolean;
    sameSite: 'Strict';
  }[];
  origins: never[];
}

/** Where a server is, and what opens it. */
export interface Address {
  base: string;
  token: string;
  session?: Session;
}

/** A Mainstay with an empty data directory. */
export class Server implements Address {
  base = '';
  link = '';
  token = '';
  session?: Session;
  private process?: ChildProcess;
  private readonly dir: string;
  private readonly namespace?: string;
  private readonly flags: string[];

  /** `namespace` is the path of the network namespace to run in. */
  constructor(namespace?: string, flags: string[] = []) {
    this.namespace = namespace;
    this.flags = flags;
    this.dir = mkdtempSync(join(tmpdir(), 'mainstay-web-'));
    // Engines run as users of their own and have to get to their directories.
    chmodSync(this.dir, 0o755);
  }

  private command(...args: string[]): [string, string[]] {
    return this.namespace
      ? ['nsenter', [`--net=${this.namespace}`, BINARY, ...args]]
      : [BINARY, args];
  }

  async start(port = 0) {
    if (!existsSync(BINARY)) throw new Error(`${BINARY} is not there: cargo build -p mainstay`);
    await this.up(port);
    this.token = readFileSync(join(this.dir, 'admin.token'), 'utf8').trim();
  }

  /** Starts it, for the first time or again; what it prints holds its address and the first link. */
  async up(port = this.port) {
    const server = spawn(
      ...this.command(
        'up',
        '--data-dir',
        this.dir,
        '--listen',
        `127.0.0.1:${port}`,
        ...withDefaults(this.flags),
      ),
      { stdio: ['ignore', 'pipe', 'pipe'] },
    );
    this.process = server;
    let said = '';
    const hear = (chunk: Buffer) => {
      said += chunk.toString();
    };
    server.stdout.on('data', hear);
    server.stderr.on('data', hear);
    await until(async () => {
      if (server.exitCode !== null) throw new Error(`mainstay ended: ${said}`);
      this.link = /http:\S+\/welcome#token=\S+/.exec(said)?.[0] ?? this.link;
      return RUNNING.test(saw(said));
    });
    this.base = RUNNING.exec(said)?.[1] ?? '';
  }

  get port(): number {
    return Number(new URL(this.base).port);
  }

  /** Uses the first link, as the page does: afterwards there is an administrator, signed in. */
  async signUp() {
    const token = new URLSearchParams(new URL(this.link).hash.slice(1)).get('token');
    const headers = { 'content-type': 'application/json', 'x-mainstay-csrf': '1' };
    const answer = await fetch(`${this.base}/api/v1/welcome`, {
      method: 'POST',
      headers,
      body: JSON.stringify({ token, ...PERSON }),
    });
    const [name = '', value = ''] =
      (answer.headers.getSetCookie()[0] ?? '').split(';')[0]?.split(/=(.*)/s) ?? [];
    if (!answer.ok || !value)
      throw new Error(`the first link does not work: ${answer.status} ${await answer.text()}`);
    this.session = {
      cookies: [
        {
          name,
          value,
          domain: '127.0.0.1',
          path: '/',
          expires: -1,
          httpOnly: true,
          secure: false,
          sameSite: 'Strict',
        },
      ],
      origins: [],
    };
  }

  /** Mainstay ends; databases go on. */
  async down() {
    const server = this.process;
    if (!server || server.exitCode !== null) return;
    const ended = new Promise((resolve) => server.once('exit', resolve));
    server.kill('SIGTERM');
    await ended;
  }

  /** As the kernel does where memory is short. */
  killEngines() {
    for (const file of readdirSync(this.dir, { recursive: true, encoding: 'utf8' }).filter((f) =>
      f.endsWith('/postmaster.pid'),
    )) {
      process.kill(Number(readFileSync(join(this.dir, file), 'utf8').split('\n')[0]), 'SIGKILL');
    }
  }

  /** A PostgreSQL node dies and cannot be started again. */
  destroy(node: string) {
    const data = join(this.dir, 'nodes', node, 'data');
    const pid = Number(readFileSync(join(data, 'postmaster.pid'), 'utf8').split('\n')[0]);
    renameSync(data, `${data}-lost`);
    process.kill(pid, 'SIGKILL');
  }

  /** A PostgreSQL node hangs, with its sessions. */
  freeze(node: string) {
    const pid =
      readFileSync(join(this.dir, 'nodes', node, 'data', 'postmaster.pid'), 'utf8').split(
        '\n',
      )[0] ?? '';
    process.kill(Number(pid), 'SIGSTOP');
    for (const child of readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ??
      [])
      process.kill(Number(child), 'SIGSTOP');
  }

  async stop() {
    try {
      execFileSync(...this.command('down', '--engines', '--data-dir', this.dir), {
        timeout: 200_000,
        stdio: ['ignore', 'ignore', 'pipe'],
      });
    } finally {
      await this.down();
      rmSync(this.dir, { recursive: true, force: true });
    }
  }
}

export function cli({ base, token }: Address, ...args: string[]): string {
  return saw(
    execFileSync(BINARY, [...args, '--server', base, '--token', token], {
      encoding: 'utf8',
      timeout: 200_000,
      stdio: ['ignore', 'pipe', 'pipe'],
    }),
  );
}
