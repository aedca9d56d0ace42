import { failureOf } from '~/shared/lib/failure';
import { plainText } from '~/shared/lib/messages';
import { lookOf } from '~/shared/lib/statuses';
import { Message } from '~/shared/ui/Message';
import { currentStep, progress } from '~/shared/ui/OperationBar';
import { Sentence } from '~/shared/ui/Sentence';
import type { UndoRun } from './useUndoRun';

/** Says how far a count or an undo is, or why it has no result. */
export function RunProgress({ run: { operation, isRunning, result } }: { run: UndoRun }) {
  if (result || (!operation && !isRunning)) return null;
  const failure = operation && failureOf(operation);
  if (failure) {
    return (
      <div role="alert">
        <Sentence tone="bad" banner>
          <Message {...failure} />
        </Sentence>
      </div>
    );
  }
  const step =
    operation && (plainText(operation.sentence, operation.actions) || currentStep(operation));
  const position = operation && progress(operation);
  return (
    <div role="status">
      {operation && !isRunning ? (
        <Sentence tone="warn">
          The operation has ended as “{lookOf('operation', operation.status).word}”.
        </Sentence>
      ) : (
        <Sentence tone="busy">
          {position ? `Working, ${position}` : 'Starting'}
          {step ? `: ${step}` : '…'}
        </Sentence>
      )}
    </div>
  );
}
