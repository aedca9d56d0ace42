import type { Alert, Cluster, Remedy } from '../../src/api/schema';
import { advanced, menu, PHONE, see, type Step, type Stop } from './guide';
import { earlier, now, stage } from './responses';

// What the person on call sees during a made-up outage. The tour visits these stops as operator and as administrator.

const reason = 'the primary kept-1 has crashed';
const alert: Alert = {
  id: 'lost',
  kind: 'primary_lost',
  state: 'open',
  cluster: 'kept',
  object: 'kept',
  object_kind: 'cluster',
  object_name: 'kept',
  raised_at: now,
  sentence: reason,
};
const remedies: Remedy[] = [
  {
    action: 'start',
    title: 'Start kept',
    reason,
    loss: 'none',
    command: 'mainstay cluster start kept',
  },
  {
    action: 'promote',
    target: 'kept-2',
    title: 'Promote kept-2',
    reason,
    loss: 'after',
    loses_after: earlier,
    command: 'mainstay node promote kept kept-2 --allow-data-loss',
  },
];

export const outage = stage(
  { alerts: { items: [alert], next: null }, 'clusters/kept/repair': { remedies } },
  { 'clusters/kept': (): Partial<Cluster> => ({ status: 'failed', alerts: [alert] }) },
);

const openNavigation: Step[] = [
  (page) => page.setViewportSize(PHONE),
  (page) => page.getByRole('button', { name: 'Menu', exact: true }).click(),
];

export const ON_CALL_PAGES: Stop[] = [
  ['alerts', 'alerts', 'Next steps', see('Promote kept-2')],
  ['outage', 'clusters/kept', see('Promote kept-2')],
  ['overview', 'clusters/sessions'],
  ['nodes', 'clusters/kept/nodes'],
  ['activity', 'clusters/sessions/activity'],
  ['operations', 'operations?show=all'],
  ['recovery', 'recovery'],
  ['not-found', 'nowhere', see('Page not found')],
  ['row-menu', 'clusters', menu('kept')],
  ['navigation', 'bin', ...openNavigation],
];

export const ON_CALL_DIALOGS: Stop[] = [
  ['row-restore', 'clusters', menu('kept'), 'Restore…', see('gets the data')],
];

const scrollToEnd: Step = (page) =>
  page.getByText('The connection is tested').evaluate((end) => end.scrollIntoView());

export const ADMINISTRATOR_DIALOGS: Stop[] = [
  ['promote', 'clusters/kept', 'Promote…', see('to confirm')],
  ['row-schedules', 'clusters', menu('kept'), 'Schedule backups…', see('Add schedule')],
  [
    'error-scrolled-away',
    'storages',
    'Add storage',
    'Other S3',
    advanced,
    'Check and add storage',
    see('Bucket is required.'),
    (page) => page.getByRole('textbox', { name: 'Endpoint' }).fill('https://s3.example.com'),
    scrollToEnd,
  ],
];

export const withPrefix = (prefix: string, stops: Stop[]): Stop[] =>
  stops.map(([name, ...rest]): Stop => [`${prefix}-${name}`, ...rest]);
