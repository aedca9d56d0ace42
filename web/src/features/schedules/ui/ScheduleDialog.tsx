import { useState } from 'react';
import {
  Checkbox,
  Group,
  MultiSelect,
  NumberInput,
  Radio,
  Select,
  Stack,
  TextInput,
} from '@mantine/core';
import { useDebouncedValue } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Overlap, Schedule, SchedulePreview } from '~/api/schema';
import { clustersQuery, storageNamesQuery, useEngine } from '~/features/clusters';
import { CopyDays } from '~/features/copies';
import { useDefaults } from '~/features/defaults';
import { count } from '~/shared/lib/bytes';
import { useEditDraft } from '~/shared/lib/draft';
import { isSent } from '~/shared/lib/sent';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DaysInput } from '~/shared/ui/DaysInput';
import { errorAt, useIsShownAtField } from '~/shared/ui/FieldError';
import { ErrorMessage, Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import {
  bodyOf,
  copiesTighter,
  draftOf,
  faults,
  hasOtherRules,
  keptAtOnce,
  tighter,
  toggledDay,
  toggledHour,
  type Draft,
  type Of,
} from '../model';
import { previewQuery, useSetSchedule } from '../queries';
import { WhenFields } from './WhenFields';
import { WeekGrid } from './WeekGrid';
import classes from './Schedules.module.css';

interface Props {
  project: string;
  /** The cluster or the group that the schedule belongs to. */
  of: Of;
  /** The names of the clusters that the schedule backs up. */
  members: readonly string[];
  /** Its existing schedules, whose names are taken. */
  all: readonly Schedule[];
  /** The schedule to edit. Absent for a new one. */
  schedule?: Schedule;
  onClose: () => void;
}

const browserZone = Intl.DateTimeFormat().resolvedOptions().timeZone || 'UTC';
const zones = () => [...new Set([browserZone, 'UTC', ...Intl.supportedValuesOf('timeZone')])];

/** Adds or edits a backup schedule. It renders the form once the storages and the clusters are loaded. */
export function ScheduleDialog(props: Props) {
  const { data: storages } = useQuery(storageNamesQuery(props.project));
  const { data: clusters } = useQuery(clustersQuery(props.project));
  const owner =
    props.of.kind === 'clusters'
      ? clusters?.items.find((c) => props.members.includes(c.name))
      : undefined;
  const engine = useEngine(props.project, { engine: owner?.engine ?? '' });
  if (!storages || !clusters) return null;
  return (
    <ScheduleForm
      {...props}
      mayStop={engine?.capabilities?.includes('stopped_backups') ?? false}
      storages={storages}
      usual={owner?.storages ?? []}
    />
  );
}

/**
 * The form. `usual` are the storages of the schedule's cluster, and `mayStop` says whether the engine can be backed up with its nodes
 * stopped.
 */
function ScheduleForm({
  project,
  of,
  all,
  schedule,
  onClose,
  storages,
  usual,
  mayStop,
}: Props & { storages: readonly string[]; usual: readonly string[]; mayStop: boolean }) {
  const defaults = useDefaults();
  const [draft, setDraft] = useEditDraft<Draft>(
    `schedule-${of.name}-${schedule?.name ?? ''}`,
    draftOf(schedule, browserZone, usual, defaults),
  );
  const [tried, setTried] = useState(false);
  const [key] = useState(newIdempotencyKey);
  const set = useSetSchedule(project, of);
  const change = (part: Partial<Draft>) => {
    setDraft((before) => ({ ...before, ...part }));
    if (set.error) set.reset();
  };
  const fieldErrors = faults(
    draft,
    schedule || isSent(set) ? [] : all.map((s) => s.name),
    schedule,
  );
  const shownErrors = tried ? fieldErrors : {};
  const save = () => {
    setTried(true);
    if (Object.keys(fieldErrors).length === 0)
      set.mutate({ key, body: bodyOf(draft, schedule, usual) }, { onSuccess: onClose });
  };
  const isValid = Object.keys(fieldErrors).every((field) => field === 'name');
  const [settled] = useDebouncedValue(draft, 300);
  const previewBody = bodyOf({ ...settled, name: 'preview' }, schedule, usual);
  const preview = useQuery(previewQuery(project, of, previewBody, isValid));
  const refused = (...fields: string[]) => errorAt(set.error ?? preview.error, ...fields);
  const isLeftToServer = !schedule && usual.length === 0 && draft.storages.length === 0;
  const title = schedule ? `Edit the schedule ${schedule.name}` : `Add a schedule to ${of.name}`;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={title}
      action="Save schedule"
      size={800}
      busy={set.isPending}
      error={set.error}
      focus="action"
      onConfirm={save}
    >
      <Stack gap="md">
        {schedule ? null : (
          <TextInput
            label="Name"
            placeholder="nightly"
            value={draft.name}
            onChange={(e) => change({ name: e.currentTarget.value })}
            error={shownErrors.name ?? refused('name')}
            autoComplete="off"
            data-autofocus
          />
        )}
        <WhenFields
          draft={draft}
          change={change}
          faults={shownErrors}
          timesError={refused('times')}
        />
        <WeekGrid
          when={draft}
          label="Backup times by day and hour"
          onDay={(day) => change(toggledDay(draft, day))}
          onHour={(hour) => change(toggledHour(draft, hour))}
        />
        <Group grow align="flex-start">
          <Select
            label="Time zone"
            data={zones()}
            value={draft.timeZone}
            onChange={(zone) => change({ timeZone: zone ?? '' })}
            searchable
            limit={50}
            allowDeselect={false}
            error={shownErrors.timeZone ?? refused('time_zone')}
          />
          <MultiSelect
            label="Storages"
            placeholder={isLeftToServer ? 'Automatic' : undefined}
            data={[...storages]}
            value={draft.storages}
            onChange={(next) => change({ storages: next })}
            error={shownErrors.storages ?? refused('storages')}
          />
        </Group>
        {isLeftToServer ? (
          <Sentence tone="idle">
            Backups go to the storages that all members use. If there are none, they go to local.
          </Sentence>
        ) : null}
        <Group grow align="flex-start">
          <DaysInput
            label="Keep for"
            value={draft.keepDays}
            onChange={(keepDays) => change({ keepDays })}
            error={shownErrors.retention ?? refused('retention_days', 'retention.days')}
          />
          <NumberInput
            label="Latest backups to keep"
            placeholder="Not set"
            min={1}
            max={100_000}
            allowDecimal={false}
            value={draft.keepLast}
            error={refused('keep_last', 'retention.keep_last')}
            onChange={(keepLast) => change({ keepLast })}
          />
        </Group>
        <CopyDays
          places={draft.storages}
          days={draft.copyDays}
          onChange={(copyDays) => change({ copyDays })}
          refused={refused('copy_retention')}
        />
        <Radio.Group
          label="If the previous backup is still running"
          value={draft.overlap}
          onChange={(overlap) => change({ overlap: overlap as Overlap })}
        >
          <Stack gap="sm" mt={4}>
            <Radio value="skip" label="Skip this run" />
            <Radio
              value="queue"
              label="Queue this run"
              description="The backup starts when the previous one is done. If several wait, only the newest one runs."
            />
          </Stack>
        </Radio.Group>
        {mayStop ? (
          <Checkbox
            label="Stop all nodes to back up messages"
            description="Without this, backups have definitions only."
            checked={draft.stopNodes ?? false}
            onChange={(e) => change({ stopNodes: e.currentTarget.checked })}
          />
        ) : null}
        {isValid && !set.error ? (
          <Preview data={preview.data} error={preview.error} draft={draft} schedule={schedule} />
        ) : null}
      </Stack>
    </ConfirmDialog>
  );
}

/** Shows the next runs of the draft, and about how many backups it keeps. */
function Preview({
  data,
  error,
  draft,
  schedule,
}: {
  data?: SchedulePreview;
  error: Error | null;
  draft: Draft;
  schedule?: Schedule;
}) {
  const number = (v: number | string) => (typeof v === 'number' ? v : undefined);
  const kept = hasOtherRules(schedule)
    ? undefined
    : keptAtOnce(draft, number(draft.keepDays), number(draft.keepLast));
  if (useIsShownAtField(error)) return null;
  return (
    <section aria-label="Preview" aria-live="polite">
      {data?.stop ? (
        <Sentence tone="warn">
          <Message text={data.stop} />
        </Sentence>
      ) : null}
      <span className={classes.legend}>Next runs</span>
      {error ? (
        <Sentence tone="bad">
          <ErrorMessage error={error} />
        </Sentence>
      ) : data ? (
        <ul className={classes.runs}>
          {data.next_runs.map((at, n) => (
            <li key={at}>
              {data.on_the_wall[n]}
              {draft.timeZone === browserZone ? null : (
                <>
                  {' '}
                  · your time: <Time at={at} />
                </>
              )}
            </li>
          ))}
        </ul>
      ) : (
        <Waiting />
      )}
      <p style={{ margin: '8px 0 0' }}>
        {kept === undefined ? '' : `Keeps about ${count(kept, 'backup')}.`}
      </p>
      {schedule ? (
        <Sentence tone="idle">
          Existing backups are not affected
          {tighter(schedule.retention, number(draft.keepDays), number(draft.keepLast)) ||
          copiesTighter(schedule, draft)
            ? '. The shorter retention applies only to new backups. This change deletes nothing.'
            : '.'}
        </Sentence>
      ) : null}
    </section>
  );
}
