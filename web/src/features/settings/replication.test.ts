import { expect, it } from 'vitest';
import { replicationModes } from './replication';

it('offers sync and strict only where the engine can wait for a replica', () => {
  expect(replicationModes(['synchronous']).map((m) => m.value)).toEqual([
    'async',
    'sync',
    'strict',
  ]);
  expect(replicationModes(['point_in_time']).map((m) => m.value)).toEqual(['async']);
});
