import { UnstyledButton } from '@mantine/core';
import type { Weekday } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { dayShort, grid, hourText, weekdays, type When } from '../model';
import classes from './Schedules.module.css';

interface Props {
  when: When;
  label: string;
  onDay: (day: Weekday) => void;
  onHour: (hour: number) => void;
}

const hours = Array.from({ length: 24 }, (_, n) => n);

/**
 * Shows a schedule as a grid of days and hours. A cell is filled if backups run in that hour, and has their number if there are several.
 * Clicking a day or an hour in the headings turns it on or off.
 */
export function WeekGrid({ when, label, onDay, onHour }: Props) {
  const cells = grid(when);
  return (
    <div
      className={`${classes.scroll} ${classes.wide}`}
      role="region"
      aria-label={label}
      tabIndex={0}
    >
      <table className={classes.grid}>
        <caption className="ms-visually-hidden">{label}</caption>
        <thead>
          <tr>
            <th scope="col">
              <span className="ms-visually-hidden">Day</span>
            </th>
            {hours.map((hour) => (
              <th key={hour} scope="col">
                <UnstyledButton
                  className={classes.headButton}
                  ta="center"
                  aria-label={hourText(hour)}
                  aria-pressed={when.hours.includes(hour)}
                  onClick={() => onHour(hour)}
                >
                  {String(hour).padStart(2, '0')}
                </UnstyledButton>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {weekdays.map((day, row) => (
            <tr key={day}>
              <th scope="row">
                <UnstyledButton
                  className={classes.headButton}
                  aria-pressed={when.days.includes(day)}
                  onClick={() => onDay(day)}
                >
                  {dayShort(day)}
                </UnstyledButton>
              </th>
              {hours.map((hour) => {
                const runs = cells[row]?.[hour] ?? 0;
                return (
                  <td key={hour}>
                    <span className={classes.cell} data-runs={runs || undefined}>
                      {runs > 1 ? runs : null}
                      {runs > 0 ? (
                        <span className="ms-visually-hidden">{count(runs, 'backup')}</span>
                      ) : null}
                    </span>
                  </td>
                );
              })}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
