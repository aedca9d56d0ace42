import { lookOf, type Look, type Noun } from '~/shared/lib/statuses';
import { useConnection } from '~/api/connection';
import { Time } from './Time';
import classes from './StatusBadge.module.css';

interface Props {
  noun: Noun;
  status: string;
  /** When the status was last observed. It is shown only if `stale` is set or the page is offline. */
  observedAt?: string | null;
  /** Whether the caller considers the status too old to be shown as current. */
  stale?: boolean;
  /** Replaces the look of the status. */
  look?: Look;
}

/** Shows a status as an icon and a word, so that colour is never the only difference between two statuses. */
export function StatusBadge({ noun, status, observedAt, stale, look }: Props) {
  const { link } = useConnection();
  const old = stale || (link === 'offline' && observedAt);
  return (
    <span className={classes.with}>
      <Badge look={look ?? lookOf(noun, status)} />
      {old && observedAt ? (
        <span className={classes.asOf}>
          as of <Time at={observedAt} as="wall" />
        </span>
      ) : null}
    </span>
  );
}

export function Badge({ look }: { look: Look }) {
  const Icon = look.icon;
  return (
    <span
      role="status"
      aria-live="off"
      aria-label={look.word}
      className={classes.badge}
      data-tone={look.tone}
    >
      <Icon size={16} stroke={1.75} aria-hidden className={classes.icon} />
      <span>{look.word}</span>
    </span>
  );
}

/** Shows only the icon of a status. Its tooltip and accessible name are `name`, or else the word for the status. */
export function StatusIcon({
  noun,
  status,
  name,
  look = lookOf(noun, status),
}: {
  noun: Noun;
  status: string;
  name?: string;
  look?: Look;
}) {
  const Icon = look.icon;
  return (
    <span
      role="img"
      aria-label={name ?? look.word}
      title={name ?? look.word}
      className={classes.alone}
      data-tone={look.tone}
    >
      <Icon size={16} stroke={1.75} aria-hidden className={classes.icon} />
    </span>
  );
}
