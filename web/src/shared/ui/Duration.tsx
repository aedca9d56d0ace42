import { serverNow, useNow } from '~/shared/lib/now';
import { duration, parse } from '~/shared/lib/time';
import { Unknown } from './Time';

export function Duration({
  seconds,
  none = 'Unknown',
}: {
  seconds: number | null | undefined;
  none?: string;
}) {
  if (seconds === null || seconds === undefined) return <Unknown why={none} />;
  return <span style={{ whiteSpace: 'nowrap' }}>{duration(seconds)}</span>;
}

/** Shows the time from `from` to `to`. Without `to`, it shows the time until now, and updates it every second. */
export function Elapsed({ from, to }: { from: string | null | undefined; to?: string | null }) {
  const start = parse(from);
  const end = parse(to);
  useNow(end === undefined ? 1000 : 3_600_000);
  if (start === undefined) return <Unknown why="Not started" />;
  const seconds = ((end ?? serverNow()) - start) / 1000;
  // A difference between the clocks must not show a negative duration. A duration that still grows is shown in whole seconds.
  return (
    <Duration
      seconds={end === undefined ? Math.max(0, Math.floor(seconds)) : Math.max(0, seconds)}
    />
  );
}
