import type { Operation } from '~/api/schema';
import { asSentence } from './localTimes';

/** What failed, why, and what to do. An operation that was cancelled has not failed. */
export function failureText(o: Operation): string | undefined {
  const text = o.status === 'cancelled' ? undefined : (o.failure ?? o.error?.message);
  return text ? asSentence(text) : undefined;
}

interface Run {
  status: string;
  cancelled?: boolean;
  error?: string | null;
}

/** The API keeps the status `failed` for a backup or restore that was cancelled. */
export const statusOf = (run: Run): string => (run.cancelled && run.status === 'failed' ? 'cancelled' : run.status);

/** Why a backup or restore failed. */
export const errorOf = (run: Run): string | undefined => (run.error && !run.cancelled ? asSentence(run.error) : undefined);
