import { expect, it } from 'vitest';
import type { Node } from '~/api/schema';
import { nodeLook, receiver, roleText } from './nodes';

const node = (name: string, role: string, receives_clients?: boolean): Node =>
  ({ name, role, receives_clients }) as Node;

it('says which of several primaries receives clients', () => {
  const [one, two] = [node('x-1', 'primary', false), node('x-2', 'primary', true)];
  expect(receiver([one, two])).toBe(two);
  expect([one, two].map((n) => roleText({ mode: 'multi-primary' }, n))).toEqual([
    'Primary',
    'Primary, receives clients',
  ]);
  expect(roleText({ mode: 'primary-replica' }, two)).toBe('Primary');
  expect(receiver([node('x-1', 'replica'), node('x-2', 'primary')])?.name).toBe('x-2');
});

it('does not show a node as good that refuses clients', () => {
  const limit = {
    name: 'connections',
    used: 16,
    max: 16,
    effect: 'refuses_connections',
    advice: '',
  } as const;
  expect(nodeLook({ status: 'running', limits: [limit] })).toMatchObject({
    word: 'Refuses connections',
    tone: 'bad',
  });
  expect(
    nodeLook({
      status: 'running',
      limits: [
        { ...limit, used: 15 },
        { ...limit, effect: 'evicts' },
      ],
    }).tone,
  ).toBe('good');
  expect(nodeLook({ status: 'stopped', limits: [limit] }).word).toBe('Stopped');
});

it('tells a node that is being verified from one that gets a copy', () => {
  expect(nodeLook({ status: 'seeding', verifying: true, limits: [] }).word).toBe('Verifying');
  expect(nodeLook({ status: 'seeding', limits: [] }).word).toBe('Seeding');
});
