import type { Operation } from '~/api/schema';
import { kindTitle } from '~/shared/lib/kinds';

/** "Backing up orders-db", if the server sends such a phrase. */
export const doingText = (o: Operation): string | undefined => o.wording?.doing ?? undefined;

/** What follows the result if rented machines have stayed. */
function stillPaid(o: Operation): string {
  const kept =
    (o.output as { kept_machines?: string[] } | null | undefined)?.kept_machines?.length ?? 0;
  if (kept === 0) return '';
  return kept === 1
    ? ' 1 rented machine stays and still costs money; see Hosts.'
    : ` ${kept} rented machines stay and still cost money; see Hosts.`;
}

/** "Backed up orders-db.": the result of an operation that succeeded. */
export function doneText(o: Operation): string {
  return `${o.wording?.done ?? `${kindTitle(o)}${o.cluster ? `, ${o.cluster}` : ''}: succeeded`}.${stillPaid(o)}`;
}
