import { expect, it } from 'vitest';
import type { Cluster } from '~/api/schema';
import { mayOffsiteMove, needsOffsite, offsiteRemedy, offsiteTone } from './offsite';

const reached = { to: '2026-11-20T13:00:00Z', storage: 'cloud', sentence: '' };
const cluster = (part: object = {}) =>
  ({ status: 'running', storages: ['local'], offsite: reached, ...part }) as Cluster;
const without = (obstacle: string, part: object = {}) =>
  cluster({ offsite: { to: null, obstacle, sentence: '' }, ...part });

it('is good only with an off-site restore point that is not behind', () => {
  const behind = (state: string) => cluster({ alerts: [{ kind: 'offsite_behind', state }] });
  expect([cluster(), behind('cleared')].map(offsiteTone)).toEqual(['good', 'good']);
  expect(
    [behind('open'), without('no_storage'), without('own_backup_missing')].map(offsiteTone),
  ).toEqual(['warn', 'warn', 'warn']);
});

it('asks for none of a staging copy or a deleted cluster', () => {
  expect(
    [cluster(), cluster({ copy: {} }), cluster({ status: 'deleted' })].map(needsOffsite),
  ).toEqual([true, false, false]);
  expect([cluster(), without('no_backup'), without('no_storage')].map(mayOffsiteMove)).toEqual([
    true,
    true,
    false,
  ]);
});

it('offers a next step for each obstacle', () => {
  const steps = [
    'no_storage',
    'no_backup',
    'kit_not_saved',
    'own_backup_missing',
    'storage_unreachable',
    'unknown',
  ].map((obstacle) => offsiteRemedy(without(obstacle), ['cloud'])?.what);
  expect(steps).toEqual(['add_storage', 'back_up', 'save_kit', 'wait', 'check_storage', undefined]);
  expect(offsiteRemedy(cluster(), ['cloud'])).toBeUndefined();
});

it('backs up to the off-site storage of the cluster, or else to the oldest one', () => {
  expect(offsiteRemedy(without('no_backup'), ['cloud', 'apac'])).toEqual({
    what: 'back_up',
    storage: 'cloud',
  });
  expect(
    offsiteRemedy(without('no_backup', { storages: ['local', 'apac'] }), ['cloud', 'apac']),
  ).toEqual({ what: 'back_up', storage: 'apac' });
  expect(offsiteRemedy(without('no_backup'), [])).toEqual({ what: 'add_storage' });
});
