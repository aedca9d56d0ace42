import { expect, it } from 'vitest';
import { ApiProblem } from '~/api/problem';
import type { Action } from '~/api/schema';
// oxlint-disable-next-line import/default
import routerSource from '~/router.tsx?raw';
import { cluster as clusterSearch } from '~/search';
import { actionText, controlOf, CONTROLS, linkOf } from './actions';

const action = (kind: string, part: Partial<Action> = {}) =>
  ({ kind, command: 'mainstay zork', ...part }) as Action;
const kinds = Object.entries(CONTROLS).flatMap(([kind, control]) => (control ? kind : []));

/** The paths of the routes below one parent. */
const pathsBelow = (parent: string) =>
  [...routerSource.matchAll(new RegExp(`=> ${parent},\\s+path: '([^']*)'`, 'g'))].map(
    (found) => found[1],
  );

const addresses = [
  ...pathsBelow('shell'),
  ...pathsBelow('projectRoute').flatMap((path) => [`/p/lab${path}`, `/p/default${path}`]),
  ...pathsBelow('clusterRoute').map((path) => `/p/lab/clusters/shop${path === '/' ? '' : path}`),
];

it.each(kinds)('has a label for %s, and leads to a route that exists', (kind) => {
  for (const target of ['shop-2', undefined]) {
    const advised = action(kind, { cluster: 'shop', target });
    expect(controlOf(advised)?.label).toMatch(/^[A-Z][^{}]*\S$/);
    const link = linkOf(advised, 'lab');
    if (!link && kind.startsWith('option_')) continue;
    expect(addresses).toContain(link?.to);
    expect(clusterSearch(link?.search ?? {}).dialog).toBe(link?.search?.['dialog']);
  }
});

it.each([
  ['option_remove_with_data_loss', 'Remove even if data may be lost'],
  ['option_promote_with_data_loss', 'Promote even if data may be lost'],
])('names the checkbox of %s, whatever the refusal says', (kind, checkbox) => {
  const actions = [action(kind, { command: '--allow-data-loss', target: 'shop-2' })];
  const refusal = (detail: string) => new ApiProblem(409, { detail, actions }).message;
  expect(refusal('zork frob')).toBe(`zork frob “${checkbox}”`);
  expect(refusal('to remove it anyway, use --allow-data-loss')).toBe(
    `to remove it anyway, use “${checkbox}”`,
  );
});

it('leads to the dialog for the node, in the cluster that the action names or else in that of the page', () => {
  const promote = action('promote_node', { target: 'shop-2' });
  expect(linkOf({ ...promote, cluster: 'shop' }, 'lab', 'blog')).toEqual({
    to: '/p/lab/clusters/shop/nodes',
    search: { dialog: 'promote', subject: 'shop-2' },
    needs: 'admin',
  });
  expect(linkOf(promote, 'lab', 'blog')?.to).toBe('/p/lab/clusters/blog/nodes');
  expect(linkOf(promote, 'lab')).toBeUndefined();
});

it('leads to a restore to before a change', () => {
  expect(linkOf(action('extract_before_change', { target: 'ch_1' }), 'lab', 'shop')).toEqual({
    to: '/p/lab/clusters/shop/changes',
    search: { restore: 'newest', before: 'ch_1', to: 'tables' },
    needs: 'operator',
  });
  expect(linkOf(action('restore_before_change'), 'lab', 'shop')?.search).toBeUndefined();
});

it('preselects a restore in place only for a named cluster and backup', () => {
  expect(linkOf(action('restore', { cluster: 'shop', target: 'bk_1' }), 'lab')?.search).toEqual({
    restore: 'bk_1',
    to: 'this',
  });
  expect(linkOf(action('restore'), 'lab', 'shop')?.search).toEqual({ restore: 'newest' });
});

it.each(['later', 'constructor', 'cancel_upgrade'])(
  'shows the command of %s, which has no control',
  (kind) => {
    expect([actionText(action(kind)), linkOf(action(kind), 'lab', 'shop')]).toEqual([
      '“mainstay zork”',
      undefined,
    ]);
  },
);
