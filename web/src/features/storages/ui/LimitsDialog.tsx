import { NumberInput } from '@mantine/core';
import type { Storage } from '~/api/schema';
import { megabytesPerSecondOf } from '~/shared/lib/amounts';
import { useEditDraft } from '~/shared/lib/draft';
import { AmountInput } from '~/shared/ui/AmountInput';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { limitsBody, limitsDraft, limitsFaults, READ_BUDGET_HELP, takesBandwidth } from '../limits';
import { useSetStorage } from '../queries';

/** Sets the limits of a storage: its bandwidth, its concurrent backups and its read budget. */
export function LimitsDialog({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: Storage;
  onClose: () => void;
}) {
  const [draft, setDraft] = useEditDraft(`limits-${storage.name}`, limitsDraft(storage));
  const act = useSetStorage(project, storage.name);
  const fieldErrors = limitsFaults(draft);

  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Limits of ${storage.name}`}
      action="Set limits"
      busy={act.isPending}
      error={act.error}
      blocked={Object.keys(fieldErrors).length > 0 ? 'Correct the marked field.' : undefined}
      focus="action"
      onConfirm={() =>
        act.mutate(limitsBody(draft, takesBandwidth(storage)), { onSuccess: onClose })
      }
    >
      {takesBandwidth(storage) ? (
        <AmountInput
          label="Bandwidth"
          description="Total for all backups, copies and restores of this storage, such as 20 MB/s. Leave empty for no limit."
          read={megabytesPerSecondOf}
          format={(rate) => `${Number(rate.toFixed(3))} MB/s`}
          value={draft.bandwidth}
          onChange={(bandwidth) => setDraft({ ...draft, bandwidth })}
          error={fieldErrors.bandwidth ?? errorAt(act.error, 'bandwidth')}
        />
      ) : null}
      <NumberInput
        label="Concurrent backups"
        description="Backups above this limit wait in a queue. Leave empty to set no limit for this storage."
        min={1}
        allowDecimal={false}
        value={draft.parallel}
        onChange={(parallel) => setDraft({ ...draft, parallel })}
        error={fieldErrors.parallel ?? errorAt(act.error, 'parallel')}
      />
      <NumberInput
        label="Read budget"
        description={`${READ_BUDGET_HELP} Leave empty for no limit.`}
        min={0}
        allowDecimal={false}
        value={draft.read_budget}
        onChange={(read_budget) => setDraft({ ...draft, read_budget })}
        error={fieldErrors.read_budget ?? errorAt(act.error, 'read_budget')}
      />
    </ConfirmDialog>
  );
}
