import { Group, NativeSelect } from '@mantine/core';
import type { Rehearsals } from '~/api/schema';
import { useEditDraft } from '~/shared/lib/draft';
import { serverNow, useNow } from '~/shared/lib/now';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Time } from '~/shared/ui/Time';
import { useScheduleRehearsals } from '../queries';
import { intervals, intervalText, nextAtHour } from '../rehearsals';

/** After the default daily backup, so that a rehearsal finds a new one. */
const DEFAULT_HOUR = 5;
const hours = Array.from({ length: 24 }, (_, hour) => ({
  value: String(hour),
  label: `${String(hour).padStart(2, '0')}:00`,
}));

export function RehearsalScheduleDialog({
  standing,
  onClose,
}: {
  standing: Rehearsals;
  onClose: () => void;
}) {
  useNow(60_000);
  const storedDays = standing.every_days ?? 0;
  const storedHour = standing.next_at ? new Date(standing.next_at).getHours() : DEFAULT_HOUR;
  const [days, setDays] = useEditDraft('rehearsal-days', storedDays);
  const [hour, setHour] = useEditDraft('rehearsal-hour', storedHour);
  const act = useScheduleRehearsals();
  const isChanged = days !== storedDays || (days > 0 && hour !== storedHour);
  const choices = intervals(standing.every_days).map((n) => ({
    value: String(n),
    label: intervalText(n),
  }));
  const confirm = () =>
    act.mutate(
      days > 0
        ? { every_days: days, first_at: nextAtHour(hour, serverNow()).toISOString() }
        : { every_days: null },
      { onSuccess: onClose },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Schedule of rehearsals"
      action="Save schedule"
      busy={act.isPending}
      error={act.error}
      blocked={isChanged ? undefined : 'No changes to apply.'}
      onConfirm={confirm}
    >
      <Group grow align="flex-start">
        <NativeSelect
          label="Repeat"
          data={choices}
          value={String(days)}
          onChange={(e) => setDays(Number(e.currentTarget.value))}
        />
        <NativeSelect
          label="Start time"
          data={hours}
          value={String(hour)}
          onChange={(e) => setHour(Number(e.currentTarget.value))}
          disabled={days === 0}
        />
      </Group>
      {days > 0 ? (
        <p style={{ margin: 0 }}>
          Next rehearsal:{' '}
          <Time at={isChanged ? nextAtHour(hour, serverNow()).getTime() : standing.next_at} />.
        </p>
      ) : null}
      <p style={{ margin: 0 }}>
        Each rehearsal downloads the newest backup of every cluster from an off-site storage. The
        provider of the storage may charge for that traffic.
      </p>
    </ConfirmDialog>
  );
}
