import { Menu, Tooltip, UnstyledButton } from '@mantine/core';
import { useElementSize } from '@mantine/hooks';
import { IconPencil } from '@tabler/icons-react';
import type { DataChange } from '~/api/schema';
import { useClock } from '~/shared/lib/clock';
import { serverNow } from '~/shared/lib/now';
import { inWords } from '~/shared/lib/time';
import { marksOf } from '../model';
import classes from './Changes.module.css';

interface Props {
  changes: readonly DataChange[];
  /** Whether older changes are not loaded. */
  hasOlder: boolean;
  /** The times at the two ends of the time line below. */
  line: { from: number; to: number };
  /** The ID of the chosen change. */
  chosen?: string;
  onChoose: (change: DataChange) => void;
}

/** The width of a mark and the space beside it, in px. */
const MARK_WIDTH = 26;

/** A row of buttons above a time line, one for each notable change. Changes that are close together share a button with a menu. */
export function ChangeMarks(props: Props) {
  const isOnLine = props.changes.some((change) => Date.parse(change.at) >= props.line.from);
  return isOnLine ? <Marks {...props} /> : null;
}

function Marks({ changes, hasOlder, line, chosen, onChoose }: Props) {
  const { ref, width } = useElementSize();
  const clock = useClock();
  const time = (change: DataChange) => inWords(Date.parse(change.at), serverNow(), clock);
  const name = (change: DataChange) =>
    `${time(change)}: ${change.summary}${change.undone_by ? ' (undone)' : ''}`;
  const oldest = changes.at(-1);
  return (
    <>
      {hasOlder && oldest && Date.parse(oldest.at) > line.from ? (
        <p className={classes.note}>Changes before {time(oldest)} are not marked.</p>
      ) : null}
      <div ref={ref} role="group" aria-label="Notable changes" className={classes.marks}>
        {marksOf(changes, line, MARK_WIDTH / width).map(({ place, changes: near }) => {
          const [newest] = near;
          const look = {
            className: classes.mark,
            style: { left: `${place * 100}%` },
            'data-chosen': near.some((change) => change.id === chosen) || undefined,
            'data-undone': near.every((change) => change.undone_by) || undefined,
          };
          return near.length === 1 ? (
            <Tooltip key={newest.id} label={name(newest)}>
              <UnstyledButton {...look} aria-label={name(newest)} onClick={() => onChoose(newest)}>
                <IconPencil size={14} stroke={1.75} aria-hidden />
              </UnstyledButton>
            </Tooltip>
          ) : (
            <Menu key={newest.id} width={320}>
              <Menu.Target>
                <UnstyledButton
                  {...look}
                  aria-label={`${near.length} changes, the last at ${time(newest)}`}
                >
                  {near.length}
                </UnstyledButton>
              </Menu.Target>
              <Menu.Dropdown className={classes.menu}>
                {near.map((change) => (
                  <Menu.Item key={change.id} onClick={() => onChoose(change)}>
                    {name(change)}
                  </Menu.Item>
                ))}
              </Menu.Dropdown>
            </Menu>
          );
        })}
      </div>
    </>
  );
}
