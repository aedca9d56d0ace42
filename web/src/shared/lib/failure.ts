import type { Action, Operation } from '~/api/schema';
import { asSentence, type ServerText } from './messages';

/** What failed, why, and what to do. An operation that was cancelled has not failed. */
export function failureOf(o: Operation): ServerText | undefined {
  if (o.status === 'cancelled') return undefined;
  if (o.failure) return { text: o.failure, actions: o.failure_actions, cluster: o.cluster };
  return o.error?.message
    ? { text: o.error.message, actions: o.error.actions, cluster: o.cluster }
    : undefined;
}

/** The same as plain text. */
export function failureText(o: Operation): string | undefined {
  const failure = failureOf(o);
  return failure && asSentence(failure.text, failure.actions);
}

interface Run {
  status: string;
  cancelled?: boolean;
  error?: string | null;
  error_actions?: Action[];
}

/** The API keeps the status `failed` for a backup or restore that was cancelled. */
export const statusOf = (run: Run): string =>
  run.cancelled && run.status === 'failed' ? 'cancelled' : run.status;

/** Why a backup or restore failed. */
export const errorOf = (run: Run): string | undefined =>
  run.error && !run.cancelled ? asSentence(run.error, run.error_actions) : undefined;
