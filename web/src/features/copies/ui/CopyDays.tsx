import { useId, type ReactNode } from 'react';
import { daysIn, isUnreadable, type DaysOf } from '../model';
import classes from './CopyDays.module.css';
import { DaysInput } from '~/shared/ui/DaysInput';

interface Props {
  /** The storages that are chosen. */
  places: readonly string[];
  days: DaysOf;
  onChange: (days: DaysOf) => void;
  /** The server's error about these fields. */
  refused?: ReactNode;
}

/** The fields for keeping the copy in a storage for less time than its backup. They need at least two storages. */
export function CopyDays({ places, days, onChange, refused }: Props) {
  const id = useId();
  if (places.length < 2) return null;
  return (
    <div
      role="group"
      aria-labelledby={`${id}-name`}
      aria-describedby={refused ? `${id}-hint ${id}-fault` : `${id}-hint`}
    >
      <div id={`${id}-name`} className={classes.name}>
        Shorter retention for copies
      </div>
      <p id={`${id}-hint`} className={classes.hint}>
        Leave empty to keep copies as long as the backup. At least one field must be empty.
      </p>
      <div className={classes.fields}>
        {places.map((s) => (
          <DaysInput
            key={s}
            label={`Keep copies in ${s} for`}
            placeholder="as long as the backup"
            value={daysIn(days, s)}
            onChange={(typed) => onChange({ ...days, [s]: typed })}
            error={isUnreadable(days, s) ? 'Enter a number of days, such as 14 or 2w.' : undefined}
          />
        ))}
      </div>
      {refused ? (
        <p id={`${id}-fault`} className={classes.fault}>
          {refused}
        </p>
      ) : null}
    </div>
  );
}
