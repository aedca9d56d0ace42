import { Text, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { DataChange } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { keptOf, nounOf, writtenOf } from '../model';
import { undoPlanQuery } from '../queries';
import { RunProgress } from './RunProgress';
import { UndoCounts } from './UndoCounts';
import type { UndoRun } from './useUndoRun';
import classes from './Changes.module.css';

interface Props {
  project: string;
  change: DataChange;
  counting: UndoRun;
  undoing: UndoRun;
  onClose: () => void;
}

const NOTHING = 'There is nothing to undo.';

/** Shows what an undo would do, asks, and shows the result. For rows or keys that is a count, and for a drop the dry run. */
export function UndoChangeDialog({ project, change, counting, undoing, onClose }: Props) {
  const noun = nounOf(change);
  const [prefix, setPrefix] = useDraft(`old-prefix-${change.id}`, '');
  const isStarted = undoing.isRunning || undoing.operation !== undefined;
  const plan = useQuery({
    ...undoPlanQuery(project, change.id),
    enabled: !change.has_rows && !isStarted,
  });
  const counted = counting.result;
  const done = undoing.result;
  const run = isStarted ? undoing : counting;
  const hasWork = counted && (writtenOf(counted) > 0 || (prefix !== '' && keptOf(counted) > 0));
  const mustCount = change.has_rows && !isStarted && !counted && !counting.isRunning;
  const blocked = () => {
    if (done || mustCount) return undefined;
    if (run.isRunning) return 'The operation is still running.';
    if (isStarted) return undefined;
    if (change.has_rows) return hasWork ? undefined : NOTHING;
    return plan.error?.message ?? (plan.data ? undefined : 'Checking what will change…');
  };
  const confirm = () => {
    if (done) onClose();
    else if (mustCount) counting.start();
    else undoing.start(prefix ? { old_prefix: prefix } : {});
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Undo a change of ${change.cluster}`}
      action={done ? 'Close' : mustCount ? 'Count again' : 'Undo change'}
      dismiss={isStarted || counting.isRunning ? 'Close' : undefined}
      result={done !== undefined}
      size={720}
      busy={undoing.isSending}
      error={undoing.error ?? counting.error}
      blocked={blocked()}
      onConfirm={confirm}
    >
      <Text className={classes.summary}>
        At <Time at={change.at} as="second" />, this change {change.summary}.
      </Text>
      <div role="status">
        {done && (writtenOf(done) > 0 || !change.has_rows) ? (
          <Sentence tone="good" banner>
            The change was undone
            {keptOf(done) > 0 ? `, except for ${count(keptOf(done), `kept ${noun}`)}` : ''}.
          </Sentence>
        ) : run.result && writtenOf(run.result) === 0 ? (
          <Sentence tone="idle" banner>
            {noun === 'key'
              ? 'No key of this change is missing.'
              : `${NOTHING} Each row is as before the change, or is kept as it is now.`}
          </Sentence>
        ) : undoing.isRunning ? (
          <Text size="sm">The undo goes on if you close this dialog.</Text>
        ) : change.has_rows && !isStarted ? (
          <Text size="sm">
            {counted
              ? `Nothing has changed yet. Later writes stay, so the undo keeps each ${noun} whose changed values were written again.`
              : `Mainstay first counts what the undo would do, and changes nothing. That needs a temporary restore, which can take minutes.`}
          </Text>
        ) : null}
      </div>
      <RunProgress run={run} />
      {noun === 'key' && counted && !done ? (
        <TextInput
          label="Prefix for old values"
          description="Optional. A key that was written again keeps its value. With a prefix such as old:, its old value is stored under that prefix and its name."
          value={prefix}
          onChange={(event) => setPrefix(event.currentTarget.value)}
          error={errorAt(undoing.error, 'old_prefix')}
          disabled={undoing.isRunning}
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
        />
      ) : null}
      {run.operation && run.result ? (
        <UndoCounts
          project={project}
          change={change}
          operation={run.operation.id}
          result={run.result}
        />
      ) : change.has_rows || isStarted ? null : plan.error ? (
        <ActError error={plan.error} />
      ) : plan.data ? (
        <PlanText plan={plan.data} />
      ) : (
        <Waiting />
      )}
    </ConfirmDialog>
  );
}
