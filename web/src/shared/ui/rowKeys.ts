import { useEffect, useRef, type KeyboardEvent, type RefObject } from 'react';
import { useKeys } from '~/shared/lib/hotkeys';

/** Where a row stands in a list of which not all rows are drawn. */
const indexOf = (row: HTMLElement): number => Number(row.getAttribute('aria-rowindex') ?? 0);

/** The head is row 1. */
const FIRST_ROW = 2;
/** For how many frames without progress a row is waited for. */
const PATIENCE = 120;

interface Acts {
  open: () => void;
  choose: () => void;
}

/** `j` and `k` or arrows walk the rows, Enter opens, `x` chooses, `.` opens the menu. */
export function useRowKeys(place: RefObject<HTMLElement | null>, of: (id: string) => Acts | undefined) {
  const rows = () => [...(place.current?.querySelectorAll<HTMLElement>('tr[data-row]') ?? [])];
  const current = () => rows().find((row) => row.contains(document.activeElement));
  /** The row that the keys have reached, until it is drawn and has the focus. */
  const wanted = useRef<number>(undefined);
  const approach = (frames: number) => {
    const [goal, from] = [wanted.current, current()];
    const row = rows().find((r) => indexOf(r) === goal);
    if (goal === undefined || !from || row || frames === 0) {
      wanted.current = undefined;
      if (from) row?.focus();
      return;
    }
    // Rows are drawn when they come near what is seen.
    const nearest = rows().reduce((a, b) => (Math.abs(indexOf(b) - goal) < Math.abs(indexOf(a) - goal) ? b : a), from);
    nearest.focus();
    nearest.scrollIntoView({ block: 'center' });
    requestAnimationFrame(() => approach(nearest === from ? frames - 1 : PATIENCE));
  };
  const go = (by: number) => {
    const [all, from] = [rows(), current()];
    const count = Number(from?.closest('table')?.getAttribute('aria-rowcount') ?? 0);
    if (!from || count === 0) {
      all[Math.min(Math.max((from ? all.indexOf(from) : -1) + by, 0), all.length - 1)]?.focus();
      return;
    }
    const isUnderWay = wanted.current !== undefined;
    wanted.current = Math.min(Math.max((wanted.current ?? indexOf(from)) + by, FIRST_ROW), count);
    if (!isUnderWay) approach(PATIENCE);
  };
  const acts = useRef(of);
  useEffect(() => {
    acts.current = of;
  });
  const mine = () => {
    const row = current();
    return row?.dataset['row'] ? acts.current(row.dataset['row']) : undefined;
  };
  useKeys({
    j: () => go(1),
    k: () => go(-1),
    x: () => mine()?.choose(),
    '.': () => current()?.querySelector<HTMLElement>('[data-row-menu]')?.click(),
  });
  return (event: KeyboardEvent) => {
    const row = event.target as HTMLElement;
    if (row.tagName !== 'TR') return;
    if (event.key === 'ArrowDown') go(1);
    else if (event.key === 'ArrowUp') go(-1);
    else if (event.key === 'Enter' && row.dataset['row']) acts.current(row.dataset['row'])?.open();
    else return;
    event.preventDefault();
  };
}
