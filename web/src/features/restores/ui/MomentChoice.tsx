import { useState } from 'react';
import { Anchor, Group, TextInput } from '@mantine/core';
import type { Backup } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { useClock } from '~/shared/lib/clock';
import { serverNow, useNow } from '~/shared/lib/now';
import { exact, inputValue, inWords } from '~/shared/lib/time';
import { momentFault, twin, type Window } from '../moment';
import { MomentTimeline } from './MomentTimeline';
import type { ChangeMarksOn } from './TimeLine';
import classes from './Restores.module.css';

interface Props {
  window: Window;
  backups: readonly Backup[];
  at?: number;
  /** Whether `at` is the moment before a change. That may be later than the window's last whole second. */
  isBeforeChange: boolean;
  onChoose: (at: number) => void;
  changeMarks: ChangeMarksOn;
}

const zone = new Intl.DateTimeFormat().resolvedOptions().timeZone;

/** Lets the user choose a second of the PITR window, in a text field or on a time line. */
export function MomentChoice({
  window: w,
  backups,
  at,
  isBeforeChange,
  onChoose,
  changeMarks,
}: Props) {
  useNow(60_000);
  const clock = useClock();
  const now = serverNow();
  // The field keeps the text as it was typed, because `at` comes back through the URL with a delay, a half-typed date has no time, and the
  // browser omits seconds that are zero. `typed.at` is the time of the text, and `typed.before` the value of `at` before the edit.
  const [typed, setTyped] = useState<{ text: string; at?: number; before?: number }>();
  // The choice of a change replaces any text.
  const [wasBeforeChange, setWasBeforeChange] = useState(isBeforeChange);
  if (isBeforeChange !== wasBeforeChange) {
    setWasBeforeChange(isBeforeChange);
    if (isBeforeChange) setTyped(undefined);
  }
  // A valid text is dropped when `at` becomes a time that did not come from this edit.
  const pendingInput =
    typed && (typed.at === undefined || at === typed.at || at === typed.before) ? typed : undefined;
  const twinTime = at === undefined ? undefined : twin(at);
  const fieldValue = pendingInput?.text ?? (at === undefined ? '' : inputValue(at));
  const fault =
    isBeforeChange && !pendingInput
      ? undefined
      : momentFault(w, pendingInput && pendingInput.at === undefined ? undefined : at, now, clock);
  return (
    <>
      <Group gap="sm" align="flex-end">
        <TextInput
          label={`Date and time, ${zone}`}
          type="datetime-local"
          step={1}
          value={fieldValue}
          min={inputValue(w.from)}
          max={inputValue(w.to)}
          onChange={(event) => {
            const text = event.currentTarget.value;
            const found = new Date(text).getTime();
            setTyped({ text, before: at, ...(Number.isNaN(found) ? {} : { at: found }) });
            if (!Number.isNaN(found)) onChoose(found);
          }}
          aria-describedby="moment-says"
          aria-invalid={fault !== undefined}
          w={280}
        />
        {at === undefined ? null : (
          <span className={classes.utc}>
            = {exact(at)}
            {twinTime === undefined ? null : (
              <>
                {' '}
                (this hour occurs twice; the other time is{' '}
                <Anchor
                  component="button"
                  type="button"
                  size="sm"
                  onClick={() => onChoose(twinTime)}
                >
                  {exact(twinTime).slice(11)}
                </Anchor>
                )
              </>
            )}
          </span>
        )}
      </Group>
      <MomentTimeline
        window={w}
        backups={backups}
        at={at}
        changeMarks={changeMarks}
        onChoose={(next) => {
          setTyped(undefined);
          onChoose(next);
        }}
      />
      <p
        id="moment-says"
        className={fault ? classes.fault : classes.window}
        role={fault ? 'alert' : undefined}
      >
        {fault ??
          `You can restore to any second from ${inWords(w.from, now, clock)} to ${inWords(w.to, now, clock)}${w.gaps.length > 0 ? `, except ${count(w.gaps.length, 'gap')} in the archive` : ''}.`}
      </p>
    </>
  );
}
