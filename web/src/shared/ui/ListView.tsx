import { useMemo, useState, type ReactNode } from 'react';
import { Group, NativeSelect, Text, TextInput } from '@mantine/core';
import { isSortable, matching, sorted, type Field, type Sort } from './table';

/** A list with fewer rows gets no filter field and no sort menu. */
const MIN_ROWS = 5;

export interface ListOptions<T> {
  rows: readonly T[];
  /** With `onSort`, the page keeps the order, for example in its address. Otherwise the list does. */
  sort?: Sort;
  onSort?: (sort: Sort) => void;
  /** The default order, used until the user chooses one. */
  order?: (a: T, b: T) => number;
  /** The page has filters, so the list shows no field of its own. */
  ownFilters?: boolean;
  /** The server may have rows that are not loaded. */
  partial?: boolean;
}

/**
 * Filters and sorts the loaded rows. Returns the resulting rows as `wanted`, and the `controls` to render above them. `hasMenu` adds a sort
 * menu, for lists without column headers.
 */
export function useListView<T>(
  options: ListOptions<T>,
  fields: readonly Field<T>[],
  hasMenu: boolean,
) {
  const { rows, order, ownFilters, partial } = options;
  const [text, setText] = useState('');
  const [ownSort, setOwnSort] = useState<Sort>();
  const sort = options.onSort ? options.sort : ownSort;
  const onSort = options.onSort ?? setOwnSort;
  // Each render creates new fields, but their sort keys stay the same.
  const wanted = useMemo(
    () => sorted(matching(rows, fields, text), fields, sort, order),
    // oxlint-disable-next-line react/exhaustive-deps
    [rows, text, sort?.by, sort?.down],
  );
  // A field that has text stays, even if the list has become short.
  const isLong = rows.length >= MIN_ROWS || text !== '';
  const hasField = isLong && !ownFilters;
  const showsMenu = isLong && hasMenu;
  const note = [
    text && `Showing ${wanted.length} of ${rows.length}.`,
    partial &&
      (text || sort?.by) &&
      'Only the loaded rows are sorted and filtered; there may be more.',
  ]
    .filter(Boolean)
    .join(' ');
  const controls =
    hasField || showsMenu || note ? (
      <Group gap="sm" mb="sm">
        {hasField ? (
          <TextInput
            type="search"
            aria-label="Filter this list"
            placeholder="Filter this list"
            flex="1 1 120px"
            maw={280}
            value={text}
            onChange={(event) => setText(event.currentTarget.value)}
          />
        ) : null}
        {showsMenu ? (
          <SortMenu
            fields={fields.filter((field) => isSortable(field, rows))}
            sort={sort}
            onSort={onSort}
          />
        ) : null}
        <Text size="sm" c="dimmed" aria-live="polite">
          {note}
        </Text>
      </Group>
    ) : null;
  return { wanted, controls, text, sort, onSort };
}

function SortMenu<T>({
  fields,
  sort,
  onSort,
}: {
  fields: readonly Field<T>[];
  sort?: Sort;
  onSort: (sort: Sort) => void;
}) {
  const choices = [
    { label: 'Default order', by: '', down: false },
    ...fields.flatMap(({ id, head }) =>
      [false, true].map((down) => ({
        label: `${head}, ${down ? 'descending' : 'ascending'}`,
        by: id,
        down,
      })),
    ),
  ];
  const chosen = choices.find(({ by, down }) => by === sort?.by && down === Boolean(sort.down));
  return (
    <NativeSelect
      aria-label="Sort by"
      w={210}
      data={choices.map(({ label }) => label)}
      value={chosen?.label ?? 'Default order'}
      onChange={(event) => onSort(choices[event.currentTarget.selectedIndex] ?? { by: '' })}
    />
  );
}

/** Puts a filter and a choice of order above cards that are not a table. */
export function ListView<T>({
  fields,
  children,
  ...options
}: ListOptions<T> & { fields: readonly Field<T>[]; children: (rows: T[]) => ReactNode }) {
  const { wanted, controls } = useListView(options, fields, true);
  return (
    <div>
      {controls}
      {children(wanted)}
    </div>
  );
}
