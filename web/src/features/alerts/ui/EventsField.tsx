import { Checkbox, Radio, SimpleGrid, Stack } from '@mantine/core';
import { ALL, events, HEARTBEAT, PROBLEMS } from '../model';

const SOME = 'some';

/** Chooses the events that a notification channel sends: one of the presets, or single events with a checkbox each. */
export function EventsField({
  value,
  webhook,
  onChange,
}: {
  value: string[];
  webhook: boolean;
  onChange: (next: string[]) => void;
}) {
  const set = [PROBLEMS, ALL, HEARTBEAT].find((name) => value.includes(name)) ?? SOME;
  return (
    <Stack gap="sm">
      <Radio.Group
        label="Events to send"
        value={set}
        onChange={(next) =>
          onChange(
            next === SOME
              ? ['backup_failed', 'backup_overdue', 'drill_failed', 'alert_raised']
              : [next],
          )
        }
      >
        <Stack gap="xs" mt={4}>
          <Radio
            value={PROBLEMS}
            label="Problems and restores"
            description="Failures and alerts, and a message when an alert is resolved or a restore ends."
          />
          <Radio
            value={ALL}
            label="All events, including future types"
            description="Also every successful backup."
          />
          {webhook || set === HEARTBEAT ? (
            <Radio
              value={HEARTBEAT}
              label="Only a heartbeat"
              description="A request every minute, for a monitoring service that warns when the requests stop."
            />
          ) : null}
          <Radio value={SOME} label="Selected events" />
        </Stack>
      </Radio.Group>
      {set !== SOME ? null : (
        <SimpleGrid cols={{ base: 1, xs: 2 }} spacing="sm" pl={28}>
          {events.map((e) => (
            <Checkbox
              key={e.value}
              label={e.label}
              checked={value.includes(e.value)}
              onChange={(event) => {
                const next = event.currentTarget.checked
                  ? [...value, e.value]
                  : value.filter((v) => v !== e.value);
                // The last event cannot be unchecked. To send nothing, the user disables the channel.
                if (next.length > 0) onChange(next);
              }}
            />
          ))}
        </SimpleGrid>
      )}
    </Stack>
  );
}
