import { useState } from 'react';
import { Group } from '@mantine/core';
import type { Operation } from '~/api/schema';
import { currentStep } from '~/shared/ui/OperationBar';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { choices, title } from '../model';
import { useChoose, type Choice } from '../queries';
import { INTERRUPT_EFFECT } from '../remedies';

const LABELS: Record<Choice, string> = {
  cancel: 'Cancel and undo',
  'force-cancel': 'Interrupt…',
  retry: 'Retry step',
  skip: 'Skip step…',
  abandon: 'Abandon…',
};
const verb = (choice: Choice) => LABELS[choice].replace('…', '');

/** These need a confirmation and the role admin. */
type Drastic = Exclude<Choice, 'cancel' | 'retry'>;
const isDrastic = (choice: Choice): choice is Drastic => choice !== 'cancel' && choice !== 'retry';

/** Explains the consequences of a drastic choice, for its confirmation dialog. */
function consequences(choice: Drastic, o: Operation): string {
  if (choice === 'force-cancel') return INTERRUPT_EFFECT;
  const name = currentStep(o);
  const step = name ? `step “${name}”` : 'current step';
  return choice === 'skip'
    ? `The ${step} is not run, and the operation continues with the next step. Check first that the work of this step is already done or is not needed.`
    : `Stops the operation immediately. Completed steps are not undone, the ${step} is left unfinished, and later steps are not run. If it was switching the primary or the data, the cluster stays closed until you promote a node or restore a backup.`;
}

/** The buttons that cancel, retry, skip or abandon an operation. A drastic choice first opens a confirmation dialog. */
export function Choices({ project, operation: o }: { project: string; operation: Operation }) {
  const choose = useChoose(project);
  const [confirming, setConfirming] = useState<Drastic>();
  const run = (choice: Choice) =>
    choose.mutate({ id: o.id, choice }, { onSuccess: () => setConfirming(undefined) });
  return (
    <>
      {confirming ? null : <ActError error={choose.error} />}
      <Group gap="sm">
        {choices(o).map((choice) => (
          <ActButton
            key={choice}
            needs={isDrastic(choice) ? 'admin' : 'operator'}
            variant="default"
            loading={choose.isPending && choose.variables.choice === choice}
            onClick={() => (isDrastic(choice) ? setConfirming(choice) : run(choice))}
          >
            {LABELS[choice]}
          </ActButton>
        ))}
      </Group>
      {confirming ? (
        <ConfirmDialog
          opened
          onClose={() => setConfirming(undefined)}
          title={`${confirming === 'skip' ? 'Skip a step of' : verb(confirming)} “${title(o)}”`}
          action={verb(confirming)}
          danger
          busy={choose.isPending}
          error={choose.error}
          onConfirm={() => run(confirming)}
        >
          <p style={{ margin: 0 }}>{consequences(confirming, o)}</p>
        </ConfirmDialog>
      ) : null}
    </>
  );
}
