import { useState } from 'react';
import { Tooltip } from '@mantine/core';
import { serverNow, useNow } from '~/shared/lib/now';
import { usePreference } from '~/shared/lib/preferences';
import { age, exact, inWords, moment, parse, wall } from '~/shared/lib/time';

interface Props {
  at: string | number | null | undefined;
  /** `moment`: 03:14 today. `second`: 03:14:07 today. `age`: 4 min ago. `wall`: 14:02. `seconds`: 14:02:11. */
  as?: 'moment' | 'second' | 'age' | 'wall' | 'seconds';
  /** The reason that is shown if there is no time. */
  none?: string;
}

/** Shows a time in the user's time zone. Its tooltip has the time in UTC and the age. */
export function Time({ at, as = 'moment', none = 'Unknown' }: Props) {
  const then = typeof at === 'number' ? at : parse(at);
  const fresh = then !== undefined && Math.abs(serverNow() - then) < 120_000;
  useNow(as === 'age' && fresh ? 1000 : 60_000);
  const hour12 = usePreference('hour12');
  const [wasHovered, setWasHovered] = useState(false);
  if (then === undefined) return <Unknown why={none} />;
  const now = serverNow();
  const clock = { hour12 };
  const text =
    as === 'age'
      ? age(then, now, clock)
      : as === 'moment'
        ? moment(then, now, clock)
        : as === 'second'
          ? inWords(then, now, clock)
          : wall(then, clock, as === 'seconds');
  // A list may have a thousand times, so the tooltip's text is computed only after the pointer has entered. The
  // `Tooltip` is always rendered: adding it then would replace the element, and a click that had begun would be lost.
  return (
    <Tooltip label={wasHovered ? `${exact(then)} · ${age(then, now, clock)}` : ''}>
      <time
        dateTime={new Date(then).toISOString()}
        style={{ whiteSpace: 'nowrap' }}
        onPointerEnter={wasHovered ? undefined : () => setWasHovered(true)}
      >
        {text}
      </time>
    </Tooltip>
  );
}

/** Shows a dash for an unknown value, with the reason in its tooltip. */
export function Unknown({ why }: { why: string }) {
  return (
    <Tooltip label={why}>
      <span style={{ color: 'var(--ms-dim)' }}>
        <span aria-hidden>–</span>
        <span className="ms-visually-hidden">{why}</span>
      </span>
    </Tooltip>
  );
}
