import type { ChangedRow, DataChange } from '../../src/api/schema';
import { fill, see, type Step, type Stop } from './guide';
import { earlier, later, now, plan, refuse, respond, stage } from './responses';

/** The stops for changes and their undo, with made-up responses. `changes.test.ts` has the real ones. */

const ago = (minutes: number) => new Date(Date.now() - minutes * 60_000).toISOString();

const change = (id: string, minutes: number, part: Partial<DataChange>): DataChange => ({
  id,
  cluster: 'kept',
  at: ago(minutes),
  before: ago(minutes),
  summary: 'dropped table coupons',
  effects: [{ kind: 'dropped', database: 'kept', table: 'public.coupons' }],
  notable: true,
  has_rows: false,
  ...part,
});

const LONG_NAME = 'public.order_items_of_the_previous_accounting_period_2026';
const update = change('ch_update', 2, {
  summary: `deleted 340 rows of ${LONG_NAME}; updated 48,210 rows of orders`,
  effects: [
    { kind: 'deleted', database: 'kept', table: LONG_NAME, rows: 340 },
    { kind: 'updated', database: 'kept', table: 'public.orders', rows: 48_210 },
  ],
  has_rows: true,
});
const drop = change('ch_drop', 20, {});
const column = change('ch_column', 21, {
  summary: 'dropped column note of orders',
  effects: [{ kind: 'dropped', database: 'kept', table: 'public.orders', column: 'note' }],
  cannot_undo: 'it changed the definition of a table',
});
const undone = change('ch_undone', 2000, { undone_by: 'undo' });
const flush = change('ch_flush', 5, {
  cluster: 'sessions',
  summary: 'emptied all databases',
  effects: [{ kind: 'emptied' }],
  has_rows: true,
});

const rows: ChangedRow[] = [
  {
    table: 'public.orders',
    key: 'id 1042',
    kind: 'updated',
    reason: 'it was changed again',
    values: [
      { column: 'status', before: "'paid'", after: "'void'", now: "'shipped'" },
      { column: 'note', before: `'${'long '.repeat(30)}'`, after: 'NULL', now: 'NULL' },
    ],
  },
  {
    table: LONG_NAME,
    key: 'order_id 7, position 1',
    kind: 'deleted',
    values: [{ column: 'amount', before: '3' }],
  },
];
const key: ChangedRow = { table: 'database 0', key: 'session:1', kind: 'deleted', values: [] };

const none = { restored: 0, reverted: 0, columns: [], removed: 0, unchanged: 0, kept: 0 };
const rowCounts = [
  { ...none, name: 'public.orders', reverted: 48_195, columns: ['status', 'note'], kept: 15 },
  { ...none, name: LONG_NAME, restored: 340 },
];
const operation = (id: string, part: object) => ({
  id,
  kind: 'undo_change',
  cluster: 'kept',
  status: 'succeeded',
  sentence: '',
  percent: 100,
  steps: [],
  created_at: earlier,
  finished_at: now,
  ...part,
});
const output = (isUndone: boolean, tables: object[]) => ({
  output: { undone: isUndone, tables, notes: ['the server adds a note here'] },
});
const OPERATIONS = {
  counted: operation('counted', output(false, rowCounts)),
  undone: operation('undone', output(true, rowCounts)),
  keys: operation('keys', output(false, [{ ...none, name: 'database 0', restored: 190, kept: 1 }])),
  running: operation('running', {
    status: 'running',
    finished_at: null,
    step: 'read',
    steps: [{ name: 'read', title: 'Read the rows before and after the change' }],
  }),
};

const pitr = { on: true, from: earlier, to: later, gaps: [], breaks: [], storages: [] };
const list = (items: DataChange[]) => ({
  items,
  complete_until: now,
  unread: [{ from: ago(50), to: ago(40) }],
});

export const withChanges = stage(
  {
    'clusters/kept/changes': list([update, drop, column, undone]),
    'clusters/sessions/changes': list([flush]),
    'clusters/kept/point-in-time': pitr,
    'changes/ch_update/rows': { items: rows, next: null },
    'changes/ch_flush/rows': { items: [key], next: null },
    'restores/plan': {
      ...plan,
      target: 'kept',
      storage: 'local',
      until: now,
      loses: [],
      steps: [],
    },
    ...Object.fromEntries([update, drop, column, undone, flush].map((c) => [`changes/${c.id}`, c])),
    ...Object.fromEntries(Object.values(OPERATIONS).map((o) => [`operations/${o.id}`, o])),
  },
  {
    'clusters/kept': () => ({ point_in_time: pitr }),
    'clusters/sessions': () => ({ point_in_time: pitr }),
  },
);

const UNDO = /\/changes\/\w+\/undo/;
const starts = (id: keyof typeof OPERATIONS): Step => respond(UNDO, OPERATIONS[id], 202);
const CHANGES = 'clusters/kept/changes';
const UPDATE = `${CHANGES}?change=ch_update`;

export const CHANGE_PAGES: Stop[] = [
  ['overview-with-changes', 'clusters/kept', see('Last notable change')],
  ['changes', CHANGES, see('may be missing')],
  ['changes-period', `${CHANGES}?since=${earlier}`],
  [
    'changes-none',
    CHANGES,
    respond(/\/changes\?.*table=prices/, { items: [], complete_until: now, unread: [] }),
    fill('Search by table', 'prices'),
    see('were found'),
  ],
  ['changes-of-keys', 'clusters/sessions/changes', see('Emptied all databases')],
];

export const CHANGE_DIALOGS: Stop[] = [
  ['change', UPDATE, starts('counted'), 'Show rows', see('This is a sample')],
  ['change-not-undoable', `${CHANGES}?change=ch_column`, see('cannot be undone')],
  ['change-undone', `${CHANGES}?change=ch_undone`, see('was undone')],
  ['change-counting', UPDATE, starts('running'), 'Undo…', see('Working')],
  ['change-undo', UPDATE, starts('counted'), 'Undo…', see('id 1042')],
  [
    'change-undo-refused',
    UPDATE,
    refuse(UNDO, { status: 409, code: 'cannot_undo' }),
    'Undo…',
    see('Count again'),
  ],
  [
    'change-undo-done',
    UPDATE,
    starts('counted'),
    'Undo…',
    see('id 1042'),
    starts('undone'),
    'Undo change',
    see('The change was undone'),
  ],
  ['change-undo-drop', `${CHANGES}?change=ch_drop`, 'Undo…', see('Steps (')],
  [
    'change-undo-keys',
    'clusters/sessions/changes?change=ch_flush',
    starts('keys'),
    'Undo…',
    see('session:1'),
  ],
  ['restore-mistake', 'clusters/kept/restores', 'Restore…', /^A wrong/, see('Latest notable')],
  ['restore-before-change', UPDATE, 'Restore to before this change…', see('stops just before')],
];
