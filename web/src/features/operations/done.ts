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

/** The server has one wording for the undo of a change and for its count. */
function undoText({ output, cluster }: Operation): string {
  const { undone, tables = [] } = (output ?? {}) as {
    undone?: boolean;
    tables?: Record<'restored' | 'reverted' | 'removed', number>[];
  };
  if (!undone) return `Compared a change with the data of ${cluster}. Nothing was undone.`;
  return tables.some((table) => table.restored + table.reverted + table.removed > 0)
    ? `Undid a change of ${cluster}.`
    : `Found nothing to undo in ${cluster}.`;
}

/** "Backed up orders-db.": the result of an operation that succeeded. */
export function doneText(o: Operation): string {
  if (o.kind === 'undo_change') return undoText(o);
  return `${o.wording?.done ?? `${kindTitle(o)}${o.cluster ? `, ${o.cluster}` : ''}: succeeded`}.${stillPaid(o)}`;
}
