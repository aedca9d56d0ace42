import { IconArrowDown, IconArrowUp, IconSelector } from '@tabler/icons-react';
import type { Sort } from './table';
import classes from './DataTable.module.css';

export const ariaSort = (id: string, sort?: Sort) =>
  sort?.by === id ? (sort.down ? 'descending' : 'ascending') : undefined;

/** The head of a column that can be sorted. A second click reverses the order. */
export function SortButton({
  id,
  head,
  sort,
  onSort,
}: {
  id: string;
  head: string;
  sort?: Sort;
  onSort: (sort: Sort) => void;
}) {
  const by = sort?.by === id;
  const Icon = by ? (sort.down ? IconArrowDown : IconArrowUp) : IconSelector;
  return (
    <button
      type="button"
      className={classes.sort}
      onClick={() => onSort({ by: id, down: by ? !sort.down : false })}
    >
      {head}
      <Icon size={12} stroke={1.75} aria-hidden className={by ? undefined : classes.unsorted} />
    </button>
  );
}
