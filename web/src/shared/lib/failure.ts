import type { Action, Operation } from '~/api/schema';
import { asSentence, type ServerText } from './messages';
import { withFieldLabels } from './migrationFlags';

/** What failed, why, and what to do. An operation that was cancelled has not failed. */
export function failureOf(o: Operation): ServerText | undefined {
  if (o.status === 'cancelled') return undefined;
  const text = o.failure || o.error?.message;
  if (!text) return undefined;
  const actions = o.failure ? o.failure_actions : o.error?.actions;
  return {
    text: o.kind === 'migrate' ? withFieldLabels(text, actions) : text,
    actions,
    cluster: o.cluster,
  };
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
