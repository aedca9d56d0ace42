import { expect, it } from 'vitest';
import type { Curves, SizePlan } from '~/api/schema';
import { usageOf } from './usage';

const node = (memory: (number | null)[], disk: number) => ({ id: 'n', name: 'n', role: 'primary', series: { memory_bytes: memory, disk_percent: memory.map(() => disk) } });
const curves = { step_seconds: 5, times: [0, 5, 10], nodes: [node([null, 2e7, 3e7], 50), node([null, null, 1e7], 50)] } as unknown as Curves;
const machine = { cpus: 8, memory_bytes: 2 * 2 ** 30, storage_bytes: 80 * 2 ** 30 } as SizePlan;

it('adds up what the nodes use, and says of what', () => {
  const [cpu, memory, disk, connections] = usageOf(curves, machine, { used: 40, max: 40 });
  expect([cpu?.now, cpu?.of]).toEqual([undefined, 'of 8 CPUs']);
  expect([memory?.now, memory?.of, memory?.values]).toEqual(['38.1 MB', 'of 2 GB', [null, 2e7, 4e7]]);
  expect([disk?.now, disk?.of, disk?.top]).toEqual(['40 GB', 'of 80 GB', 100]);
  expect([connections?.now, connections?.of]).toEqual(['40', 'of 40']);
  expect([35, 36, 40].map((used) => usageOf(curves, machine, { used, max: 40 })[3]?.tone)).toEqual([undefined, 'warn', 'bad']);
  expect(usageOf(curves)[2]?.now).toBe('50 %');
});
