import { Stack, Switch, TextInput } from '@mantine/core';
import { errorAt } from '~/shared/ui/FieldError';
import type { WindowChoice } from '../window';

interface Props {
  value: WindowChoice;
  onChange: (value: WindowChoice) => void;
  /** Whether Mainstay can update this engine by itself. */
  canUpgrade: boolean;
  isSingle: boolean;
  disabled?: boolean;
  error: unknown;
}

/** The maintenance window, and what happens in it. */
export function WindowFields({ value, onChange, canUpgrade, isSingle, disabled, error }: Props) {
  const pause = isSingle
    ? 'The cluster has one node, and is down while that restarts.'
    : 'The nodes restart one after another.';
  const upgrades = canUpgrade
    ? 'After a backup, patch releases and replaced packages are applied. The major version never changes.'
    : 'Mainstay does not update this engine by itself.';
  return (
    <Stack gap="sm">
      <Switch
        label="Maintenance window"
        description={`Updates and settings that need a restart are applied at a fixed time. ${pause}`}
        disabled={disabled}
        checked={value.on}
        onChange={(event) => onChange({ ...value, on: event.currentTarget.checked })}
      />
      {value.on ? (
        <>
          <TextInput
            label="Days and times"
            description="Such as sun 03:00-05:00"
            maw={400}
            disabled={disabled}
            maxLength={200}
            value={value.window}
            error={errorAt(error, 'window')}
            onChange={(event) => onChange({ ...value, window: event.currentTarget.value })}
          />
          <TextInput
            label="Zone of the window"
            description="Such as Europe/Berlin or UTC"
            maw={400}
            disabled={disabled}
            maxLength={200}
            value={value.zone}
            error={errorAt(error, 'time_zone')}
            onChange={(event) => onChange({ ...value, zone: event.currentTarget.value })}
          />
          <Switch
            label="Auto-upgrade"
            description={upgrades}
            disabled={disabled || !canUpgrade}
            checked={value.autoUpgrade}
            onChange={(event) => onChange({ ...value, autoUpgrade: event.currentTarget.checked })}
          />
          <Switch
            label="Weekly restart"
            description="The nodes restart once a week, even if no update waits."
            disabled={disabled}
            checked={value.weeklyRestart}
            onChange={(event) => onChange({ ...value, weeklyRestart: event.currentTarget.checked })}
          />
        </>
      ) : null}
    </Stack>
  );
}
