import { MultiSelect, Radio, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import type { PointInTime } from '~/api/schema';
import { NoOffsiteWarning, storageNamesQuery } from '~/features/clusters';
import { useDefaults } from '~/features/defaults';
import { useEditDraft } from '~/shared/lib/draft';
import { useSettled } from '~/shared/lib/settled';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DaysInput } from '~/shared/ui/DaysInput';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { keepingBody, keepingDraft, keepingFaults } from '../model';
import { keepingPlanQuery, useSetKeeping } from '../queries';

interface Props {
  project: string;
  cluster: string;
  /** The saved state of point-in-time recovery. */
  kept: PointInTime;
  /** The cluster's storages. */
  usual: readonly string[];
  /** The ETag of `kept`. */
  tag?: string;
  /** Called if somebody else has changed the state, so that the caller loads it again. */
  onStale: () => void;
  onClose: () => void;
}

/** Enables or disables point-in-time recovery, and sets how long and in which storages the WAL archive is kept. */
export function PointInTimeDialog({ project, cluster, kept, usual, tag, onStale, onClose }: Props) {
  const defaults = useDefaults();
  const [draft, setDraft] = useEditDraft('pitr', keepingDraft(kept, usual, defaults.pitr_days));
  const { data: storages } = useQuery(storageNamesQuery(project));
  const set = useSetKeeping(project, cluster);
  const fieldErrors = draft.on ? keepingFaults(draft) : {};
  const ready = Object.keys(fieldErrors).length === 0;
  const body = keepingBody(draft, kept, usual);
  const { settled, current } = useSettled(body);
  const {
    data: plan,
    error,
    isFetching,
  } = useQuery(keepingPlanQuery(project, cluster, settled, ready && current));
  const action = draft.on ? (kept.on ? 'Apply' : 'Enable PITR') : 'Disable PITR';
  const blocked = !ready
    ? 'Correct the marked field.'
    : error
      ? error.message
      : plan && current
        ? undefined
        : 'Checking what will change…';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Point-in-time recovery of ${cluster}`}
      action={action}
      danger={!draft.on}
      busy={set.isPending}
      error={set.error}
      blocked={blocked}
      onConfirm={() =>
        set.mutate(
          { body, tag },
          { onSuccess: onClose, onError: (e) => isProblem(e, 412) && onStale() },
        )
      }
    >
      <Stack gap="md">
        {kept.on ? (
          <Radio.Group
            aria-label="Point-in-time recovery"
            value={draft.on ? 'on' : 'off'}
            onChange={(next) => setDraft({ ...draft, on: next === 'on' })}
          >
            <Stack gap="xs">
              <Radio
                value="on"
                label="On"
                description="All writes are archived: you can restore to any second."
              />
              <Radio
                value="off"
                label="Off"
                description="Changes that are already archived can be restored as long as their backups are kept."
              />
            </Stack>
          </Radio.Group>
        ) : (
          <p style={{ margin: 0 }}>
            Changes to {cluster} are archived as they are written. After the next backup you can
            restore to any second.
          </p>
        )}
        {draft.on ? (
          <>
            <DaysInput
              label="Keep at least"
              value={draft.days}
              onChange={(days) => setDraft({ ...draft, days })}
              error={fieldErrors.days ?? errorAt(set.error ?? error, 'keep_days')}
              maw={200}
            />
            <MultiSelect
              label="Storages"
              data={storages ?? []}
              value={[...draft.storages]}
              onChange={(next) => setDraft({ ...draft, storages: next })}
              error={fieldErrors.storages ?? errorAt(set.error ?? error, 'storages')}
            />
            <NoOffsiteWarning project={project} chosen={draft.storages} />
          </>
        ) : (
          <Sentence tone="warn">From now on you can restore only to the time of a backup.</Sentence>
        )}
        {!ready ? null : plan && current ? (
          <PlanText plan={plan} summary={kept.on} />
        ) : isFetching || !current ? (
          <Waiting />
        ) : (
          <ActError error={error} />
        )}
      </Stack>
    </ConfirmDialog>
  );
}
