import { useId, type ReactNode } from 'react';
import { daysIn, type CopyFaults, type DaysOf } from '../model';
import classes from './CopyDays.module.css';
import { DaysInput } from '~/shared/ui/DaysInput';

interface Props {
  /** The storages that are chosen. */
  places: readonly string[];
  days: DaysOf;
  onChange: (days: DaysOf) => void;
  faults: CopyFaults;
  /** The server's error about these fields. */
  refused?: ReactNode;
}

/** The fields for keeping the copy in a storage for less time than its backup. They need at least two storages. */
export function CopyDays({ places, days, onChange, faults, refused }: Props) {
  const id = useId();
  if (places.length < 2) return null;
  const error = faults.rule ?? refused;
  return (
    <div
      role="group"
      aria-labelledby={`${id}-name`}
      aria-describedby={error ? `${id}-hint ${id}-fault` : `${id}-hint`}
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
            error={Object.hasOwn(faults.of, s) ? faults.of[s] : undefined}
          />
        ))}
      </div>
      {error ? (
        <p id={`${id}-fault`} role={faults.rule ? 'alert' : undefined} className={classes.fault}>
          {error}
        </p>
      ) : null}
    </div>
  );
}
