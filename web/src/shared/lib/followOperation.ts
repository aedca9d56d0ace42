import { api, readBody } from '~/api/client';
import { failureText } from './failure';
import { plainText } from './messages';
import { lookOf } from './statuses';

const POLL_MS = 500;
const ENDED = new Set(['succeeded', 'failed', 'cancelled', 'abandoned', 'stuck']);

/** Waits for the end of an operation and returns its result. Throws unless it succeeded. */
export async function followOperation(
  project: string | undefined,
  id: string,
  onProgress: (text: string) => void,
): Promise<unknown> {
  const operation = await readBody(
    api.GET('/api/v1/operations/{id}', { params: { path: { id }, query: { project } } }),
  );
  if (operation.status === 'succeeded') return operation.output;
  if (ENDED.has(operation.status) || operation.finished_at)
    throw new Error(
      failureText(operation) ??
        `The operation did not succeed: its status is “${lookOf('operation', operation.status).word.toLowerCase()}”.`,
    );
  onProgress(`${operation.percent}% ${plainText(operation.sentence, operation.actions)}`);
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  return followOperation(project, id, onProgress);
}
