import type { ReactNode } from 'react';
import { Anchor, Text } from '@mantine/core';
import { count } from '~/shared/lib/bytes';
import { ariaSort, SortButton } from './SortButton';
import type { Sort } from './table';
import classes from './Browse.module.css';

export const aboutRows = (rows: number | null | undefined): string =>
  rows === null || rows === undefined ? 'number of rows unknown' : `about ${count(rows, 'row')}`;

interface ListProps<T> {
  label: string;
  items: readonly T[];
  empty: string;
  detail: (item: T) => string;
  /** What a click on a name shows, such as "Rows". */
  opens: string;
  onOpen: (item: T) => void;
  actions?: (item: T) => ReactNode;
}

/** Tables or keys, of a backup or of live data. */
export function ItemList<T extends { name: string }>({
  label,
  items,
  empty,
  detail,
  opens,
  onOpen,
  actions,
}: ListProps<T>) {
  return (
    <section aria-label={label}>
      {items.length === 0 ? <Text c="dimmed">{empty}</Text> : null}
      <ul className={classes.list}>
        {items.map((item, n) => (
          // A scan can return a key twice.
          <li key={`${n} ${item.name}`} className={classes.item}>
            <div className={classes.name}>
              <Anchor
                component="button"
                type="button"
                inherit
                fw={500}
                mih={24}
                ta="left"
                aria-label={`${opens} of ${item.name}`}
                onClick={() => onOpen(item)}
              >
                {item.name}
              </Anchor>
              <span className={classes.detail}>{detail(item)}</span>
            </div>
            {actions?.(item)}
          </li>
        ))}
      </ul>
    </section>
  );
}

interface RowsProps {
  columns?: readonly string[];
  rows: readonly (readonly (string | null)[])[];
  empty?: string;
  sort?: Sort;
  /** The caller gets the rows in the new order. They are never sorted here, since they are only one page. */
  onSort?: (sort: Sort) => void;
}

/** Shows one page of the rows of a table, or the value of a key. */
export function RowsTable({ columns, rows, empty = 'No rows.', sort, onSort }: RowsProps) {
  if (rows.length === 0) return <Text c="dimmed">{empty}</Text>;
  return (
    <div className={classes.scroll} role="region" aria-label="Rows" tabIndex={0}>
      <table className={classes.rows} aria-label="Result">
        {columns ? (
          <thead>
            <tr>
              {columns.map((name, at) => (
                <th key={at} scope="col" aria-sort={ariaSort(name, sort)}>
                  {onSort ? <SortButton id={name} head={name} sort={sort} onSort={onSort} /> : name}
                </th>
              ))}
            </tr>
          </thead>
        ) : null}
        <tbody>
          {rows.map((row, n) => (
            <tr key={n}>
              {row.map((cell, at) => (
                <td key={at}>
                  {cell === null ? (
                    <i className={classes.null}>NULL</i>
                  ) : (
                    <div className={classes.value}>{cell}</div>
                  )}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
