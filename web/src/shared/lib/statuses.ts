import type { TablerIcon } from '@tabler/icons-react';
import {
  IconAlertTriangle,
  IconArrowBackUp,
  IconArrowsExchange,
  IconBan,
  IconCircleCheck,
  IconCircleDashed,
  IconCircleHalf2,
  IconCircleX,
  IconClock,
  IconClockExclamation,
  IconDatabaseImport,
  IconHandStop,
  IconHelpCircle,
  IconHistory,
  IconHourglassEmpty,
  IconLoader2,
  IconPlayerStop,
  IconPlugConnectedX,
  IconRefresh,
  IconShieldCheck,
  IconShieldCheckFilled,
  IconShieldLock,
  IconShieldQuestion,
  IconTrash,
  IconTrashX,
} from '@tabler/icons-react';
import { entryOf, valueName } from '~/api/enums';

export type Tone = 'good' | 'busy' | 'warn' | 'bad' | 'idle' | 'unknown';

export interface Look {
  word: string;
  tone: Tone;
  icon: TablerIcon;
}

const look = (word: string, tone: Tone, icon: TablerIcon): Look => ({ word, tone, icon });

/** The statuses of a backup, which are also those of its copy in each storage. */
const copy: Record<string, Look> = {
  running: look('Running', 'busy', IconLoader2),
  completed: look('Completed', 'good', IconCircleCheck),
  partial: look('Partial', 'warn', IconCircleHalf2),
  failed: look('Failed', 'bad', IconCircleX),
  cancelled: look('Cancelled', 'idle', IconBan),
  deleting: look('Deleting', 'idle', IconTrash),
  expired: look('Expired', 'idle', IconHourglassEmpty),
};

/** Every status of every noun: its word, tone and icon. The words are those of the API and the command line. */
export const statuses = {
  cluster: {
    creating: look('Creating', 'busy', IconLoader2),
    running: look('Running', 'good', IconCircleCheck),
    degraded: look('Degraded', 'warn', IconAlertTriangle),
    updating: look('Updating', 'busy', IconRefresh),
    restoring: look('Restoring', 'busy', IconHistory),
    failing_over: look('Failing over', 'warn', IconArrowsExchange),
    unreachable: look('Unreachable', 'unknown', IconPlugConnectedX),
    stopped: look('Stopped', 'idle', IconPlayerStop),
    deleting: look('Deleting', 'busy', IconTrash),
    deleted: look('Deleted', 'idle', IconTrashX),
    failed: look('Failed', 'bad', IconCircleX),
  },
  node: {
    creating: look('Creating', 'busy', IconLoader2),
    seeding: look('Seeding', 'busy', IconDatabaseImport),
    running: look('Running', 'good', IconCircleCheck),
    verifying: look('Verifying', 'busy', IconShieldQuestion),
    lagging: look('Lagging', 'warn', IconClockExclamation),
    ahead: look('Ahead', 'warn', IconAlertTriangle),
    stopped: look('Stopped', 'idle', IconPlayerStop),
    fenced: look('Fenced', 'warn', IconShieldLock),
    failed: look('Failed', 'bad', IconCircleX),
    unknown: look('Unknown', 'unknown', IconHelpCircle),
  },
  host: {
    ready: look('Ready', 'good', IconCircleCheck),
    drained: look('Drained', 'idle', IconBan),
    unreachable: look('Unreachable', 'bad', IconPlugConnectedX),
    unknown: look('Unknown', 'unknown', IconHelpCircle),
  },
  backup: copy,
  copy,
  proof: {
    none: look('Not verified', 'idle', IconCircleDashed),
    verified: look('Verified', 'good', IconShieldCheck),
    drilled: look('Restore tested', 'good', IconShieldCheckFilled),
    suspicious: look('Suspicious', 'warn', IconShieldQuestion),
  },
  restore: {
    running: look('Running', 'busy', IconHistory),
    completed: look('Completed', 'good', IconCircleCheck),
    failed: look('Failed', 'bad', IconCircleX),
    cancelled: look('Cancelled', 'idle', IconBan),
    undone: look('Undone', 'idle', IconArrowBackUp),
  },
  operation: {
    queued: look('Queued', 'idle', IconClock),
    running: look('Running', 'busy', IconLoader2),
    unwinding: look('Rolling back', 'warn', IconArrowBackUp),
    succeeded: look('Succeeded', 'good', IconCircleCheck),
    failed: look('Failed', 'bad', IconCircleX),
    stuck: look('Stuck', 'bad', IconHandStop),
    cancelled: look('Cancelled', 'idle', IconBan),
  },
} satisfies Record<string, Record<string, Look>>;

export type Noun = keyof typeof statuses;

/** A value that this build does not know is shown by its name, and as unknown: never as good. */
export const unknownLook = (value: string): Look =>
  look(valueName(value), 'unknown', IconHelpCircle);

export function lookOf(noun: Noun, status: string): Look {
  return entryOf<Look>(statuses[noun], status) ?? unknownLook(status);
}

/** The tones from the most to the least urgent. */
const order: Tone[] = ['bad', 'unknown', 'warn', 'busy', 'idle', 'good'];

/** Returns the rank of a tone for sorting. A lower number is more urgent. */
export function trouble(tone: Tone): number {
  return order.indexOf(tone);
}
