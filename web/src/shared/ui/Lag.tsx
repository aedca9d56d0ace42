import { bytes } from '~/shared/lib/bytes';
import { duration } from '~/shared/lib/time';
import { Unknown } from './Time';

interface Lagging {
  role: string;
  /** It is set for other units too, as a measure that grows with the lag. So it always tells whether the lag is unknown or zero. */
  lag_bytes?: number | null;
  lag_seconds?: number | null;
  lag?: number | null;
  lag_unit?: string;
}

/** Formats the lag in the unit that the engine counts: `64 kB`, `64 transactions`. */
export function lagAmount({ lag_bytes: b, lag, lag_unit: unit = 'bytes' }: Lagging): string {
  return unit === 'bytes' ? bytes(b ?? 0) : `${lag ?? 0} ${lag === 1 ? unit.slice(0, -1) : unit}`;
}

export function lagText(node: Lagging): string | undefined {
  const { lag_bytes: b, lag_seconds: s } = node;
  if (b === null || b === undefined) return undefined;
  if (b === 0 && !s) return 'No lag';
  return !s ? `${lagAmount(node)} behind` : `${lagAmount(node)} (${duration(s)}) behind`;
}

/** Shows how far a replica is behind its primary, as an amount and as a duration. */
export function Lag({ node }: { node: Lagging }) {
  if (node.role === 'primary') return <Unknown why="Not applicable to the primary" />;
  const text = lagText(node);
  return text ? (
    <span style={{ whiteSpace: 'nowrap' }}>{text}</span>
  ) : (
    <Unknown why="Lag not reported" />
  );
}
