import { expect, it } from 'vitest';
import type { Storage } from '~/api/schema';
import { limitsBody, limitsDraft, limitsFaults } from './limits';

const storage = (bandwidth: number | null, parallel: number | null, read_budget: number | null) =>
  ({ bandwidth, parallel, read_budget }) as Storage;

it('types megabytes a second, and sends bytes', () => {
  expect(limitsDraft(storage(12_500_000, 2, 1))).toEqual({
    bandwidth: 12.5,
    parallel: 2,
    read_budget: 1,
  });
  expect(limitsBody({ bandwidth: '12.5', parallel: '', read_budget: 4 })).toEqual({
    bandwidth: 12_500_000,
    parallel: null,
    read_budget: 4,
  });
  expect(limitsBody({ bandwidth: '', parallel: 2, read_budget: '' }, false)).toEqual({
    parallel: 2,
    read_budget: null,
  });
  expect(limitsBody(limitsDraft(storage(null, null, 0)))).toEqual({
    bandwidth: null,
    parallel: null,
    read_budget: 0,
  });
});

it('says what cannot be', () => {
  expect(Object.keys(limitsFaults({ bandwidth: 0.01, parallel: 0, read_budget: 32 }))).toEqual([
    'bandwidth',
    'parallel',
    'read_budget',
  ]);
  expect(limitsFaults({ bandwidth: '', parallel: 3, read_budget: 0 })).toEqual({});
});
