import { Group, Select } from '@mantine/core';
import type { Backup } from '~/api/schema';
import { nameOf, restorable } from '~/features/backups';
import { useClock } from '~/shared/lib/clock';
import { serverNow } from '~/shared/lib/now';
import { RestoreTimeline } from './RestoreTimeline';
import type { ChangeMarksOn } from './TimeLine';

interface Props {
  backups: readonly Backup[];
  chosen?: Backup;
  onChoose: (backup: Backup) => void;
  changeMarks: ChangeMarksOn;
  storage?: string;
  setStorage: (storage?: string) => void;
}

const detailsOf = (backup?: Backup) =>
  [backup?.contents, backup?.description].filter(Boolean).join(', ');

/** Chooses a backup from a list or on the timeline. A field cannot wrap, so the details of the chosen backup are below it. */
export function BackupChoice({
  backups,
  chosen,
  onChoose,
  changeMarks,
  storage,
  setStorage,
}: Props) {
  const clock = useClock();
  const choices = backups.filter(restorable);
  const byId = (id: string | null) => choices.find((backup) => backup.id === id);
  return (
    <>
      <Group grow align="flex-start" preventGrowOverflow={false}>
        <Select
          label="Backup"
          data={choices.map((backup) => ({
            value: backup.id,
            label: nameOf(backup, serverNow(), clock),
          }))}
          renderOption={({ option }) => (
            <span>{[option.label, detailsOf(byId(option.value))].filter(Boolean).join(', ')}</span>
          )}
          description={detailsOf(chosen)}
          inputWrapperOrder={['label', 'input', 'description']}
          miw={260}
          value={chosen?.id ?? null}
          onChange={(id) => {
            const found = byId(id);
            if (found) onChoose(found);
          }}
          allowDeselect={false}
        />
        <Select
          label="Read from"
          data={[
            { value: '', label: 'Automatic' },
            ...(chosen?.copies ?? [])
              .filter((copy) => copy.status === 'completed')
              .map((copy) => ({ value: copy.storage, label: copy.storage })),
          ]}
          value={storage ?? ''}
          onChange={(next) => setStorage(next || undefined)}
          allowDeselect={false}
        />
      </Group>
      <RestoreTimeline
        backups={backups}
        chosen={chosen}
        onChoose={onChoose}
        changeMarks={changeMarks}
      />
    </>
  );
}
