import { Group, Radio, Stack } from '@mantine/core';
import type { Backup, DataChange } from '~/api/schema';
import type { Window } from '../moment';
import { BackupChoice } from './BackupChoice';
import { BeforeChange } from './BeforeChange';
import { MomentChoice } from './MomentChoice';
import type { ChangeMarksOn } from './TimeLine';
import classes from './Restores.module.css';

interface Props {
  backups: readonly Backup[];
  chosen?: Backup;
  /** The period that point-in-time recovery can restore. Without it, only backups are offered. */
  window?: Window;
  /** The chosen point in time. It is absent if a backup is restored. */
  at?: number;
  /** The change before which the restore stops. `at` is then its time. */
  before?: DataChange;
  changeMarks: ChangeMarksOn;
  /** It is called without a backup when the user switches back from a point in time. */
  onBackup: (b?: Backup) => void;
  onMoment: (at: number) => void;
  storage?: string;
  setStorage: (storage?: string) => void;
}

/** The first step of the restore dialog, in which the user chooses a backup or a point in time. */
export function RestoreWhen({
  backups,
  chosen,
  window: w,
  at,
  before,
  changeMarks,
  onBackup,
  onMoment,
  storage,
  setStorage,
}: Props) {
  return (
    <section className={classes.part} aria-label="When">
      <h3 className={classes.legend}>
        <span className={classes.number}>1</span>When
      </h3>
      <Stack gap="sm">
        {w ? (
          <Radio.Group
            value={at === undefined ? 'backup' : 'moment'}
            onChange={(next) => (next === 'moment' ? onMoment(w.to) : onBackup())}
            aria-label="What to restore"
          >
            <Group gap="lg">
              <Radio value="backup" label="Backup" />
              <Radio value="moment" label="Point in time" />
            </Group>
          </Radio.Group>
        ) : null}
        {w && at !== undefined ? (
          <MomentChoice
            window={w}
            backups={backups}
            at={at}
            isBeforeChange={before !== undefined}
            onChoose={onMoment}
            changeMarks={changeMarks}
          />
        ) : before ? null : (
          <BackupChoice
            backups={backups}
            chosen={chosen}
            onChoose={onBackup}
            changeMarks={changeMarks}
            storage={storage}
            setStorage={setStorage}
          />
        )}
        {before ? <BeforeChange change={before} /> : null}
      </Stack>
    </section>
  );
}
