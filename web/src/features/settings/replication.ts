import type { Replication } from '~/api/schema';

interface Mode {
  value: Replication;
  label: string;
  description: string;
}

const modes: readonly Mode[] = [
  {
    value: 'async',
    label: 'Async',
    description:
      'A write is acknowledged when the primary has it. A failover may lose the last writes.',
  },
  {
    value: 'sync',
    label: 'Sync',
    description:
      'A write is acknowledged when a replica on another host has it too. Without such a replica, the primary continues alone after 3 seconds.',
  },
  {
    value: 'strict',
    label: 'Strict',
    description: 'Like sync, but writes wait until a replica is back.',
  },
];

/** The modes that an engine with these capabilities offers. */
export const replicationModes = (capabilities: readonly string[]): readonly Mode[] =>
  modes.filter((m) => m.value === 'async' || capabilities.includes('synchronous'));
