import type { Backup } from '~/api/schema';
import { asOf } from '~/features/backups';
import { useClock } from '~/shared/lib/clock';
import { serverNow } from '~/shared/lib/now';
import { inWords, parse } from '~/shared/lib/time';
import { byKey, scaleOf, settled, type Window } from '../moment';
import { TimeLine, type ChangeMarksOn } from './TimeLine';
import classes from './Restores.module.css';

interface Props {
  window: Window;
  backups: readonly Backup[];
  at?: number;
  onChoose: (at: number) => void;
  changeMarks: ChangeMarksOn;
}

const percent = (part: number) => `${part * 100}%`;

/**
 * A time line on which the user chooses the point in time of a restore. It shows the recovery window, its gaps, the backups and the notable changes.
 * `byKey` describes the keys that move the chosen time.
 */
export function MomentTimeline({ window: w, backups, at = w.to, onChoose, changeMarks }: Props) {
  const clock = useClock();
  const now = serverNow();
  const scale = scaleOf(w, now);
  const keys = (key: string, shift: boolean) => {
    const next = byKey(key, shift, at, w, backups);
    if (next !== undefined) onChoose(next);
    return next !== undefined;
  };
  const marks = backups
    .filter((b) => b.status !== 'expired' && b.status !== 'deleting')
    .map((backup) => ({ backup, at: parse(asOf(backup)) ?? 0 }))
    .filter((m) => m.at >= scale.from)
    .map((m) => ({ backup: m.backup, place: scale.place(m.at) }));
  return (
    <TimeLine
      label="Point in time"
      value={{
        least: w.from / 1000,
        most: w.to / 1000,
        now: at / 1000,
        text: inWords(at, now, clock),
      }}
      from={w.from}
      marks={marks}
      above={changeMarks(scale)}
      pointer={scale.place(at)}
      onKey={keys}
      onPoint={(place) => onChoose(settled(w, scale.from + place * (scale.to - scale.from)))}
    >
      <span
        className={classes.reach}
        style={{ left: percent(scale.place(w.from)), right: percent(1 - scale.place(w.to)) }}
      />
      {w.gaps.map((gap) => (
        <span
          key={gap.from}
          data-testid="timeline-gap"
          className={classes.hole}
          title={`Cannot restore to this period: the archive has a gap from ${inWords(gap.from, now, clock)} to ${inWords(gap.to, now, clock)}`}
          style={{ left: percent(scale.place(gap.from)), right: percent(1 - scale.place(gap.to)) }}
        />
      ))}
    </TimeLine>
  );
}
