import { useEffect, useRef, type KeyboardEvent, type RefObject } from 'react';
import { useKeys } from '~/shared/lib/hotkeys';

/** Returns a row's `aria-rowindex`. Only the rows of a long table, which is rendered in pieces, have one; others give 0. */
const indexOf = (row: HTMLElement): number => Number(row.getAttribute('aria-rowindex') ?? 0);

/** The head is row 1. */
const FIRST_ROW = 2;
/** After this many frames without getting closer, the search for a row that is not rendered yet ends. */
const MAX_WAIT_FRAMES = 120;

interface RowActions {
  open: () => void;
  choose: () => void;
}

/**
 * Adds keyboard navigation to the table in `place`: `j`, `k` and the arrows move between rows, Enter opens a row, `x` selects it, and `.`
 * opens its menu. `actionsOf` returns the actions of a row by its ID. Returns the handler for `onKeyDown`.
 */
export function useRowKeys(
  place: RefObject<HTMLElement | null>,
  actionsOf: (id: string) => RowActions | undefined,
) {
  const rows = () => [...(place.current?.querySelectorAll<HTMLElement>('tr[data-row]') ?? [])];
  const focusedRow = () => rows().find((row) => row.contains(document.activeElement));
  /** The row that the keys have reached, until it is drawn and has the focus. */
  const targetIndex = useRef<number>(undefined);
  // Focuses the target row. If it is not rendered yet, this scrolls to the nearest row that is, which renders more, and tries again in the
  // next frame. It stops if the focus leaves the table.
  const approach = (frames: number) => {
    const [goal, from] = [targetIndex.current, focusedRow()];
    const row = rows().find((r) => indexOf(r) === goal);
    if (goal === undefined || !from || row || frames === 0) {
      targetIndex.current = undefined;
      if (from) row?.focus();
      return;
    }
    // Rows are drawn when they come near what is seen.
    const nearest = rows().reduce(
      (a, b) => (Math.abs(indexOf(b) - goal) < Math.abs(indexOf(a) - goal) ? b : a),
      from,
    );
    nearest.focus();
    nearest.scrollIntoView({ block: 'center' });
    requestAnimationFrame(() => approach(nearest === from ? frames - 1 : MAX_WAIT_FRAMES));
  };
  // Moves the focus by `by` rows. Only a long table has `aria-rowcount`; in a short one all rows are rendered.
  const go = (by: number) => {
    const [all, from] = [rows(), focusedRow()];
    const count = Number(from?.closest('table')?.getAttribute('aria-rowcount') ?? 0);
    if (!from || count === 0) {
      all[Math.min(Math.max((from ? all.indexOf(from) : -1) + by, 0), all.length - 1)]?.focus();
      return;
    }
    const isUnderWay = targetIndex.current !== undefined;
    targetIndex.current = Math.min(
      Math.max((targetIndex.current ?? indexOf(from)) + by, FIRST_ROW),
      count,
    );
    if (!isUnderWay) approach(MAX_WAIT_FRAMES);
  };
  const latestActionsOf = useRef(actionsOf);
  useEffect(() => {
    latestActionsOf.current = actionsOf;
  });
  const focusedRowActions = () => {
    const row = focusedRow();
    return row?.dataset['row'] ? latestActionsOf.current(row.dataset['row']) : undefined;
  };
  useKeys({
    j: () => go(1),
    k: () => go(-1),
    x: () => focusedRowActions()?.choose(),
    '.': () => focusedRow()?.querySelector<HTMLElement>('[data-row-menu]')?.click(),
  });
  return (event: KeyboardEvent) => {
    const row = event.target as HTMLElement;
    if (row.tagName !== 'TR') return;
    if (event.key === 'ArrowDown') go(1);
    else if (event.key === 'ArrowUp') go(-1);
    else if (event.key === 'Enter' && row.dataset['row'])
      latestActionsOf.current(row.dataset['row'])?.open();
    else return;
    event.preventDefault();
  };
}
