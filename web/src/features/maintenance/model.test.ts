import { expect, it } from 'vitest';
import { CUSTOM, NO_SIZE, sizeOf } from './model';

it('asks for either a plan or amounts', () => {
  expect(sizeOf({ ...NO_SIZE, plan: 'small', cpus: 4 })).toEqual({ plan: 'small' });
  expect(sizeOf({ plan: CUSTOM, cpus: '', memory: 0.3, disk: 20 })).toEqual({
    memory_bytes: 322_122_547,
    storage_bytes: 20 * 2 ** 30,
  });
});

it('asks for nothing until something is entered', () => {
  expect(sizeOf(NO_SIZE)).toBeUndefined();
  expect(sizeOf({ ...NO_SIZE, plan: CUSTOM, cpus: 2, memory: '1,5' })).toBeUndefined();
});
