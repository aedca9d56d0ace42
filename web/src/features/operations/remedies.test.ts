import { expect, it } from 'vitest';
import type { Remedy } from '~/api/schema';
import { buttonOf, nameToType, needsConfirmation, onlyWaitsForOperation } from './remedies';

const remedy = (
  action: Remedy['action'],
  loss: Remedy['loss'] = 'none',
  target = 'shop-2',
): Remedy => ({ action, loss, target, title: '', reason: '' });

it('has no button for what the server does not perform', () => {
  expect(
    (['wait', 'manual', 'remove_host'] as const).map((action) => buttonOf(remedy(action))),
  ).toEqual([undefined, undefined, undefined]);
  expect(
    (['start', 'force_cancel'] as const).map((action) => buttonOf(remedy(action))?.needs),
  ).toEqual(['operator', 'admin']);
});

it('asks before a loss, a removal and the end of an operation', () => {
  const all = [
    remedy('resync'),
    remedy('resync', 'unknown'),
    remedy('remove_node'),
    remedy('restore', 'after', 'bk_1'),
    remedy('abandon', 'none', 'op_1'),
  ];
  expect(all.map(needsConfirmation)).toEqual([false, true, true, true, true]);
  expect(all.map((r) => nameToType(r, 'shop'))).toEqual([
    undefined,
    'shop-2',
    'shop-2',
    'shop',
    undefined,
  ]);
});

it('tells a wait for an operation from a wait for a node', () => {
  const wait = remedy('wait', 'none', 'op_1');
  expect(
    [[wait], [remedy('wait')], [wait, remedy('cancel', 'none', 'op_1')]].map(onlyWaitsForOperation),
  ).toEqual([true, false, false]);
});
