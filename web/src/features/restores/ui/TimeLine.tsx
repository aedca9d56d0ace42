import type { CSSProperties, KeyboardEvent, ReactNode } from 'react';
import type { Backup } from '~/api/schema';
import { nameOf } from '~/features/backups';
import { useClock } from '~/shared/lib/clock';
import { serverNow, useNow } from '~/shared/lib/now';
import { moment } from '~/shared/lib/time';
import { StatusIcon } from '~/shared/ui/StatusBadge';
import { looks } from '../model';
import classes from './Restores.module.css';

/** Draws the marks of a cluster's changes on a line between two times. */
export type ChangeMarksOn = (line: { from: number; to: number }) => ReactNode;

interface Props {
  label: string;
  /** The slider's range, current value and its text, for screen readers. */
  value: { least: number; most: number; now: number; text: string };
  /** The time at which the line begins. It ends now. */
  from: number;
  /** The backups, each with its position on the line from 0 to 1. */
  marks: readonly { backup: Backup; place: number }[];
  /** The ID of the chosen backup, whose mark is drawn above the others. */
  chosen?: string;
  /** The position of the pointer, from 0 to 1. */
  pointer?: number;
  /** Returns whether it handled the key. */
  onKey: (key: string, shift: boolean) => boolean;
  /** Gets the position of a click, from 0 to 1. */
  onPoint: (place: number) => void;
  /** Drawn above the line. The contents of a slider are hidden from screen readers, so buttons go here. */
  above?: ReactNode;
  /** Drawn on the line, below the marks. */
  children?: ReactNode;
}

/** A slider that shows backups on a time line. It is operated with the keyboard or by clicking. */
export function TimeLine({
  label,
  value,
  from,
  marks,
  chosen,
  pointer,
  onKey,
  onPoint,
  above,
  children,
}: Props) {
  useNow(60_000);
  const clock = useClock();
  const now = serverNow();
  const handleKey = (event: KeyboardEvent) => {
    if (onKey(event.key, event.shiftKey)) event.preventDefault();
  };
  return (
    <div>
      <div className={classes.above}>{above}</div>
      <div
        className={classes.line}
        role="slider"
        tabIndex={0}
        aria-label={label}
        aria-valuemin={value.least}
        aria-valuemax={value.most}
        aria-valuenow={Math.min(value.most, Math.max(value.least, value.now))}
        aria-valuetext={value.text}
        onKeyDown={handleKey}
        onClick={(event) => {
          const box = event.currentTarget.getBoundingClientRect();
          onPoint((event.clientX - box.left) / box.width);
        }}
      >
        <span className={classes.rail} />
        {children}
        {marks.map(({ backup, place }) => (
          <span
            key={backup.id}
            className={classes.mark}
            style={{ left: share(place), zIndex: backup.id === chosen ? 2 : 1 }}
          >
            <StatusIcon {...looks(backup)} name={nameOf(backup, now, clock)} />
          </span>
        ))}
        {pointer === undefined ? null : (
          <span className={classes.pointer} style={{ left: share(pointer) }} />
        )}
      </div>
      <div className={classes.axis}>
        <span>{moment(from, now, clock)}</span>
        <span>now</span>
      </div>
    </div>
  );
}

const share = (place: number): CSSProperties['left'] => `${place * 100}%`;
