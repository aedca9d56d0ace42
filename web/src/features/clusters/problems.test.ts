import { expect, it } from 'vitest';
import type { Cluster, Remedy } from '~/api/schema';
import { mayNeedRepair, problemsOf, withoutStatus } from './problems';

const nodes = [
  { id: 'n1', name: 'shop-1', role: 'primary', status: 'failed' },
  { id: 'n2', name: 'shop-2', role: 'replica', status: 'running' },
];
const alert = (kind: string, object = '') => ({
  id: kind,
  kind,
  object,
  state: 'open',
  sentence: kind,
});
const cluster = (part: object) => ({ name: 'shop', status: 'running', nodes, ...part }) as Cluster;
const buttons = (part: object) =>
  problemsOf(cluster(part), false).map((p) => p.buttons.map((r) => r.label).join(', '));

it('passes on the text and the actions of an alert and of the status', () => {
  const [release, logs] = [
    { kind: 'release_disk_reserve', command: 'mainstay disk release' },
    { kind: 'show_logs', command: 'mainstay node logs' },
  ];
  const shown = problemsOf(
    cluster({
      status_reason: 'frob',
      status_reason_actions: [logs],
      alerts: [{ ...alert('disk_full'), sentence: 'zork', actions: [release] }],
    }),
    false,
  );
  expect(shown.find((p) => p.key === 'disk_full')).toMatchObject({
    title: 'Disk full',
    text: 'zork',
    actions: [release],
  });
  expect(shown.find((p) => p.key === 'status')).toMatchObject({ text: 'frob', actions: [logs] });
});

it('puts an outage before the status, and that before other alerts', () => {
  const alerts = [
    alert('drill_overdue'),
    alert('node_down', 'n1'),
    { ...alert('cpu_high'), state: 'cleared' },
  ];
  const all = problemsOf(cluster({ status: 'failed', status_reason: 'down', alerts }), false);
  expect(all.map((p) => `${p.key} ${p.tone}`)).toEqual([
    'node_down bad',
    'status bad',
    'drill_overdue warn',
  ]);
});

it.each(['writes_blocked', 'limit_reached'])(
  'shows %s of a degraded cluster once, and as critical',
  (kind) => {
    const shown = (kinds: string[]) =>
      problemsOf(
        cluster({
          status: 'degraded',
          status_reason: 'zork',
          status_alert_kinds: kinds,
          alerts: [alert(kind)],
        }),
        false,
      ).map((p) => `${p.key} ${p.tone}`);
    expect(shown([kind])).toEqual([`${kind} bad`]);
    expect(shown([])).toEqual([`${kind} bad`, 'status warn']);
    expect(shown([kind, 'login_refused'])).toEqual([`${kind} bad`, 'status warn']);
  },
);

it('does not repeat the status in the next steps', () => {
  const remedies = [
    { action: 'manual' },
    { action: 'manual', target: 'b' },
    { action: 'start' },
  ].map((r) => ({ ...r, reason: 'why' }) as Remedy);
  expect(remedies.map((r) => withoutStatus(r).reason)).toEqual(['', 'why', 'why']);
});

it('offers what fits the node and the cluster', () => {
  expect(
    buttons({ alerts: [alert('node_down', 'n1'), alert('node_down', 'n2'), alert('a_new_kind')] }),
  ).toEqual(['View logs', 'View logs', '']);
  expect(
    buttons({ attached: true, alerts: [alert('node_down', 'n1'), alert('run_missed')] }),
  ).toEqual(['', 'Back up now']);
});

it('links each alert to its section of the manual', () => {
  const alerts = ['node_down', 'cpu_high'].map((kind) => ({
    ...alert(kind),
    manual_path: `#${kind}`,
  }));
  expect(problemsOf(cluster({ alerts }), false).map((p) => p.manualPath)).toEqual([
    '#node_down',
    '#cpu_high',
  ]);
});

it('asks for remedies only if something is wrong', () => {
  const asks = (part: object, isStuck = false) => mayNeedRepair(cluster(part), isStuck);
  expect([
    asks({}),
    asks({ status: 'updating' }),
    asks({ alerts: [alert('cpu_high')] }),
    asks({ status: 'deleted' }, true),
  ]).toEqual([false, false, false, false]);
  expect([
    asks({ status: 'failed' }),
    asks({ status: 'updating' }, true),
    asks({ status: 'updating', alerts: [alert('node_down')] }),
  ]).toEqual([true, true, true]);
});

it('does not repeat what the operation says', () => {
  const busy = cluster({ status: 'updating', status_reason: 'restarting' });
  expect([problemsOf(busy, true).length, problemsOf(busy, false).length]).toEqual([0, 1]);
});

it('keeps the advice on which node has the newest writes', () => {
  const text =
    'shop-3 has more. To keep these writes, run `mainstay node promote shop shop-3 --allow-data-loss`; to give them up, run `mainstay node remove shop shop-3`';
  expect(
    problemsOf(cluster({ alerts: [{ ...alert('node_down', 'n1'), sentence: text }] }), false)[0]
      ?.text,
  ).toBe(text);
});

it('shows a warning of the engine once, also for a running cluster', () => {
  const warned = { status_reason: 'zork', status_alert_kinds: ['login_refused'] };
  const raised = { ...alert('login_refused'), sentence: 'frob' };
  expect(problemsOf(cluster(warned), false)).toMatchObject([
    { tone: 'warn', text: warned.status_reason },
  ]);
  expect(problemsOf(cluster({ ...warned, alerts: [raised] }), false)).toMatchObject([
    { text: raised.sentence },
  ]);
});
