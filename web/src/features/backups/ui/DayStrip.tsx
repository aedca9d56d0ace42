import { memo, useEffect, useRef, useState } from 'react';
import { Anchor, Button, Tooltip, UnstyledButton } from '@mantine/core';
import {
  IconCheck,
  IconCircleHalf2,
  IconLoader2,
  IconMinus,
  IconQuestionMark,
  IconX,
  type TablerIcon,
} from '@tabler/icons-react';
import { Link } from '@tanstack/react-router';
import { cellSentence, type Cell, type DayState, type Lane } from '../model';
import classes from './Backups.module.css';

const icons: Record<DayState, TablerIcon> = {
  good: IconCheck,
  partial: IconCircleHalf2,
  failed: IconX,
  running: IconLoader2,
  none: IconMinus,
  unknown: IconQuestionMark,
};
const words: Record<DayState, string> = {
  good: 'good',
  partial: 'partial or suspicious',
  failed: 'failed',
  running: 'in progress',
  none: 'none',
  unknown: 'not loaded or unknown',
};

const dayText = (day: number) =>
  new Intl.DateTimeFormat('en-GB', { weekday: 'short', day: 'numeric', month: 'short' }).format(
    day,
  );
const dayNumber = (day: number) => new Intl.DateTimeFormat('en-GB', { day: 'numeric' }).format(day);

interface Props {
  project: string;
  lanes: readonly Lane[];
  onDay: (cluster: string, day: number) => void;
}

/** How many clusters are shown until the user asks for all. Those without a good backup are sorted first. */
const INITIAL_LANES = 12;

/** A grid with a row for each cluster and a cell for each day, which shows where good backups are missing. */
export function DayStrip({ project, lanes, onDay }: Props) {
  const [showsAll, setShowsAll] = useState(false);
  const scroller = useRef<HTMLDivElement>(null);
  // If not all days fit, the table starts scrolled to the newest ones.
  useEffect(() => {
    scroller.current?.scrollTo({ left: scroller.current.scrollWidth });
  }, []);
  const shown = showsAll ? lanes : lanes.slice(0, INITIAL_LANES);
  const days = lanes[0]?.cells.map((c) => c.day) ?? [];
  const hasUnknown = shown.some((lane) => lane.cells.some((c) => c.state === 'unknown'));
  const legend = (Object.keys(icons) as DayState[]).filter(
    (state) => state !== 'unknown' || hasUnknown,
  );
  const label = `Backups of the last ${days.length} days`;
  return (
    <div className={classes.strip}>
      {/* Only the table scrolls sideways. The button and the legend stay in place. */}
      <div ref={scroller} className={classes.days} role="region" aria-label={label} tabIndex={0}>
        <table>
          <caption className="ms-visually-hidden">{label}, by cluster and day</caption>
          <thead>
            <tr>
              <th scope="col">
                <span className="ms-visually-hidden">Cluster</span>
              </th>
              {days.map((day, n) => (
                <th key={day} scope="col">
                  {n === days.length - 1 ? 'today' : dayNumber(day)}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((lane) => (
              <LaneRow key={lane.cluster} project={project} lane={lane} onDay={onDay} />
            ))}
          </tbody>
        </table>
      </div>
      {lanes.length > INITIAL_LANES ? (
        <Button
          variant="default"
          size="compact-sm"
          mt={8}
          onClick={() => setShowsAll(!showsAll)}
          aria-expanded={showsAll}
        >
          {showsAll ? 'Show fewer' : `Show all ${lanes.length} clusters`}
        </Button>
      ) : null}
      <p className={classes.legend} aria-hidden>
        {legend.map((state) => {
          const Icon = icons[state];
          return (
            <span key={state} className={classes.copy}>
              <Icon size={14} stroke={1.75} /> {words[state]}
            </span>
          );
        })}
      </p>
    </div>
  );
}

interface RowProps extends Pick<Props, 'project' | 'onDay'> {
  lane: Lane;
}

/** Returns all that a lane displays as one text. A row is rendered again only if this text changes. */
const fingerprint = ({ cluster, cells }: Lane) =>
  [cluster, ...cells.map((c) => `${c.day} ${c.state} ${cellSentence(c)}`)].join('\n');

const LaneRow = memo(
  function LaneRow({ project, lane, onDay }: RowProps) {
    return (
      <tr>
        <th scope="row" title={lane.cluster}>
          <Anchor
            size="sm"
            renderRoot={(props) => (
              <Link
                to="/p/$project/clusters/$cluster/backups"
                params={{ project, cluster: lane.cluster }}
                search={{}}
                {...props}
              />
            )}
          >
            {lane.cluster}
          </Anchor>
        </th>
        {lane.cells.map((cell) => (
          <td key={cell.day}>
            <Day cell={cell} onOpen={() => onDay(lane.cluster, cell.day)} />
          </td>
        ))}
      </tr>
    );
  },
  (before, now) =>
    before.project === now.project && fingerprint(before.lane) === fingerprint(now.lane),
);

function Day({ cell, onOpen }: { cell: Cell; onOpen: () => void }) {
  const Icon = icons[cell.state];
  const name = `${dayText(cell.day)}: ${cellSentence(cell)}`;
  if (cell.backups.length === 0 && !cell.hasMore) {
    return (
      <span className={classes.cell} data-state={cell.state} role="img" aria-label={name}>
        <Icon size={14} stroke={1.75} aria-hidden />
      </span>
    );
  }
  return (
    <Tooltip label={name}>
      <UnstyledButton
        className={classes.cell}
        data-state={cell.state}
        aria-label={name}
        onClick={onOpen}
      >
        <Icon size={16} stroke={2} aria-hidden />
      </UnstyledButton>
    </Tooltip>
  );
}
