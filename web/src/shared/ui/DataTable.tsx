import {
  memo,
  useEffect,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
  type ReactNode,
  type RefObject,
} from 'react';
import { ActionIcon, Menu, Tooltip } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { IconDots } from '@tabler/icons-react';
import { usePreference } from '~/shared/lib/preferences';
import { pieces, usePiece, type Piece } from './chunks';
import { useListView, type ListOptions } from './ListView';
import { ariaSort, SortButton } from './SortButton';
import { isSortable, useFlash, useSteady, type Field } from './table';
import { useRowKeys } from './rowKeys';
import classes from './DataTable.module.css';

export type { Sort } from './table';

export interface Column<T> extends Field<T> {
  cell: (row: T) => ReactNode;
  /** The cells hold names, which are not wrapped at their hyphens. */
  name?: boolean;
  /** Least width in px. */
  width?: number;
}

export interface MenuItem {
  label: string;
  icon?: ReactNode;
  onClick: () => void;
  /** Disables the item, and is shown as the reason. */
  blocked?: string;
  danger?: boolean;
  /** A line above it. */
  divided?: boolean;
}

interface Props<T> extends ListOptions<T> {
  /** The name of the table for screen readers. */
  caption: string;
  columns: readonly Column<T>[];
  id: (row: T) => string;
  /** Names a row in the labels of its checkbox and its menu. */
  name: (row: T) => string;
  /** Called for a click on a row outside its controls, and for the Enter key. */
  onOpen?: (row: T) => void;
  menu?: (row: T) => MenuItem[];
  /** Renders a row on a narrow screen, where cards replace the table. */
  card: (row: T) => ReactNode;
  /** A row flashes when this value changes. */
  flashOn?: (row: T) => string;
  /** The IDs of the selected rows. Rows have checkboxes if `onChoose` is given. */
  chosen?: ReadonlySet<string>;
  onChoose?: (ids: ReadonlySet<string>) => void;
  /** The key under which the user's preferences list the hidden columns of this table. */
  table: string;
}

/**
 * A table with filtering, sorting, keyboard navigation and row menus. Rows keep their order while the pointer or the focus is inside. Of a
 * long list, only the rows near the viewport are rendered.
 */
export function DataTable<T>(props: Props<T>) {
  const { id, columns } = props;
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  const { wanted, controls, text, sort, onSort } = useListView(props, columns, small);
  const steady = useSteady(wanted, id, `${sort?.by} ${sort?.down} ${text}`);
  const { shown, waiting, hold, release } = steady;
  const flashing = useFlash(shown, id, props.flashOn);
  const place = useRef<HTMLDivElement>(null);
  const keys = useRowKeys(place, (key) => {
    const row = shown.find((r) => id(r) === key);
    return row
      ? { open: () => props.onOpen?.(row), choose: () => toggleChosen(props, row) }
      : undefined;
  });
  return (
    // This element needs no role: it only handles the events of the rows, which get the keyboard focus themselves.
    // oxlint-disable-next-line jsx-a11y/no-static-element-interactions
    <div
      ref={place}
      onPointerEnter={hold}
      onPointerLeave={release}
      onFocus={hold}
      onBlur={(event) => event.currentTarget.contains(event.relatedTarget) || release()}
      onKeyDown={keys}
    >
      {controls}
      {waiting > 0 ? (
        <div className={classes.waiting} role="status">
          {waiting} new,{' '}
          <button type="button" className={classes.link} onClick={release}>
            Show
          </button>
        </div>
      ) : null}
      {small ? (
        <Cards {...props} rows={shown} />
      ) : (
        <Rows {...props} rows={shown} sort={sort} onSort={onSort} flashing={flashing} />
      )}
    </div>
  );
}

/** Selects a row, or deselects it if it is selected. */
function toggleChosen<T>({ chosen, onChoose, id }: Props<T>, row: T) {
  if (!onChoose) return;
  const next = new Set(chosen);
  if (!next.delete(id(row))) next.add(id(row));
  onChoose(next);
}

/** Keeps the latest props in a ref. Rows read their callbacks from it, so that new callbacks do not render every memoized row again. */
function useLatestProps<T>(props: Props<T>): RefObject<Props<T>> {
  const latestProps = useRef(props);
  useEffect(() => {
    latestProps.current = props;
  });
  return latestProps;
}

/** The table for wide screens. Each piece of the list is one `tbody`. */
function Rows<T>(props: Props<T> & { flashing: ReadonlySet<string> }) {
  const { caption, columns, rows, id, menu, onOpen, chosen, onChoose, table, flashing } = props;
  const hidden = usePreference('hidden')[table];
  const compact = usePreference('compact');
  const latestProps = useLatestProps(props);
  const shown = useMemo(() => columns.filter((c) => !hidden?.includes(c.id)), [columns, hidden]);
  const rowPieces = useMemo(() => pieces(rows), [rows]);
  const head = useSteadyWidths(
    rowPieces.length > 1,
    `${shown.map((c) => c.id).join(' ')} ${compact}`,
  );
  const span = shown.length + Number(Boolean(menu)) + Number(Boolean(onChoose));
  return (
    <div className={classes.scroll} role="region" aria-label={caption} tabIndex={0}>
      <table
        className={classes.table}
        data-compact={compact || undefined}
        aria-rowcount={rowPieces.length > 1 ? rows.length + 1 : undefined}
      >
        <caption className="ms-visually-hidden">{caption}</caption>
        <thead>
          <tr ref={head} aria-rowindex={rowPieces.length > 1 ? 1 : undefined}>
            {onChoose ? (
              <th className={classes.choose}>
                <span className="ms-visually-hidden">Selected</span>
              </th>
            ) : null}
            {shown.map((column) => (
              <Head key={column.id} column={column} {...props} />
            ))}
            {menu ? (
              <th className={classes.menu}>
                <span className="ms-visually-hidden">Actions</span>
              </th>
            ) : null}
          </tr>
        </thead>
        {rowPieces.map((piece) => (
          <TablePiece
            key={piece.start}
            piece={piece}
            whole={rowPieces.length === 1}
            rowHeight={compact ? 33 : 41}
            span={span}
          >
            {(row, place) => (
              <Row
                key={id(row)}
                row={row}
                place={rowPieces.length > 1 ? place + 2 : undefined}
                columns={shown}
                latestProps={latestProps}
                opens={Boolean(onOpen)}
                menu={Boolean(menu)}
                chosen={onChoose ? (chosen?.has(id(row)) ?? false) : undefined}
                flash={flashing.has(id(row))}
              />
            )}
          </TablePiece>
        ))}
      </table>
    </div>
  );
}

interface PieceProps<T> {
  piece: Piece<T>;
  /** Whether the piece is the whole list, which is always rendered. */
  whole: boolean;
  /** The estimated height of a row in px, for a piece that was never rendered. */
  rowHeight: number;
  children: (row: T, place: number) => ReactNode;
}

/** One piece of the table: its rows, or an empty row of the same height while it is far from the viewport. */
function TablePiece<T>({
  piece,
  whole,
  rowHeight,
  span,
  children,
}: PieceProps<T> & { span: number }) {
  const { place, drawn, height } = usePiece<HTMLTableSectionElement>(
    piece.first,
    whole,
    piece.rows.length * rowHeight,
  );
  return (
    <tbody ref={place} aria-hidden={drawn ? undefined : true}>
      {drawn ? (
        piece.rows.map((r, n) => children(r, piece.start + n))
      ) : (
        <tr className={classes.far}>
          {/* This cell only takes up space, so it has no label. */}
          {/* oxlint-disable-next-line jsx-a11y/control-has-associated-label */}
          <td colSpan={span} style={{ height }} />
        </tr>
      )}
    </tbody>
  );
}

/**
 * Fixes the column widths of a long list, which would otherwise jump as other rows are rendered. They are measured again when `layoutKey`
 * changes. Returns the ref for the header row.
 */
function useSteadyWidths(long: boolean, layoutKey: string) {
  const head = useRef<HTMLTableRowElement>(null);
  useLayoutEffect(() => {
    const cells = [...(head.current?.cells ?? [])];
    if (!long || !layoutKey) return;
    const widths = cells.map((cell) => cell.offsetWidth);
    cells.forEach((cell, n) => {
      cell.style.width = `${widths[n]}px`;
    });
    return () => {
      for (const cell of cells) cell.style.width = '';
    };
  }, [long, layoutKey]);
  return head;
}

interface RowProps<T> {
  row: T;
  /** The `aria-rowindex`, which counts from 1 and includes the header. Set only if not all rows are rendered. */
  place?: number;
  columns: readonly Column<T>[];
  latestProps: RefObject<Props<T>>;
  opens: boolean;
  menu: boolean;
  /** Whether the row is selected. Undefined if rows cannot be selected. */
  chosen?: boolean;
  flash: boolean;
}

const Row = memo(function Row<T>({
  row,
  place,
  columns,
  latestProps,
  opens,
  menu,
  chosen,
  flash,
}: RowProps<T>) {
  const { id, name } = latestProps.current;
  return (
    <tr
      data-row={id(row)}
      aria-rowindex={place}
      tabIndex={-1}
      data-flash={flash || undefined}
      data-open={opens || undefined}
      onClick={(event) => !isControl(event.target) && latestProps.current.onOpen?.(row)}
    >
      {chosen === undefined ? null : (
        <td className={classes.choose}>
          <input
            type="checkbox"
            aria-label={`Select ${name(row)}`}
            checked={chosen}
            onChange={() => toggleChosen(latestProps.current, row)}
          />
        </td>
      )}
      {columns.map((column, n) => {
        const Cell = n === 0 ? 'th' : 'td';
        return (
          <Cell
            key={column.id}
            scope={n === 0 ? 'row' : undefined}
            className={column.number ? classes.number : column.name ? classes.name : undefined}
          >
            {column.cell(row)}
          </Cell>
        );
      })}
      {menu ? (
        <td className={classes.menu}>
          <RowMenu name={name(row)} items={() => latestProps.current.menu?.(row) ?? []} />
        </td>
      ) : null}
    </tr>
  );
}) as <T>(props: RowProps<T>) => ReactNode;

/** Whether a click hit a control inside a row, in which case it does not open the row. */
function isControl(target: EventTarget): boolean {
  return (
    target instanceof Element &&
    target.closest('a, button, input, select, label, [role="menu"], [role="menuitem"]') !== null
  );
}

function Head<T>({ column, rows, sort, onSort }: Props<T> & { column: Column<T> }) {
  return (
    <th
      scope="col"
      className={column.number ? classes.number : undefined}
      style={{ minWidth: column.width }}
      aria-sort={ariaSort(column.id, sort)}
    >
      {onSort && isSortable(column, rows) ? (
        <SortButton id={column.id} head={column.head} sort={sort} onSort={onSort} />
      ) : (
        column.head
      )}
    </th>
  );
}

/** The list of cards that replaces the table on narrow screens. */
function Cards<T>({ caption, rows, id, name, menu, onOpen, card }: Props<T>) {
  const rowPieces = useMemo(() => pieces(rows), [rows]);
  const whole = rowPieces.length === 1;
  return (
    <div role="list" className={classes.cards} aria-label={caption}>
      {rowPieces.map((piece) => (
        <CardPiece key={piece.start} piece={piece} whole={whole} rowHeight={78}>
          {(row, place) => (
            // Keyboard users open a card with the link on its name. A click anywhere else on the card is for touch screens.
            // oxlint-disable-next-line jsx-a11y/click-events-have-key-events, jsx-a11y/no-noninteractive-element-interactions
            <div
              key={id(row)}
              role="listitem"
              aria-setsize={whole ? undefined : rows.length}
              aria-posinset={whole ? undefined : place + 1}
              data-row={id(row)}
              className={classes.card}
              onClick={(event) => onOpen && !isControl(event.target) && onOpen(row)}
            >
              <div className={classes.cardText}>{card(row)}</div>
              {menu ? <RowMenu name={name(row)} items={() => menu(row)} /> : null}
            </div>
          )}
        </CardPiece>
      ))}
    </div>
  );
}

/** One piece of the card list: its cards, or an empty space of the same height while it is far from the viewport. */
function CardPiece<T>({ piece, whole, rowHeight, children }: PieceProps<T>) {
  const { place, drawn, height } = usePiece<HTMLDivElement>(
    piece.first,
    whole,
    piece.rows.length * rowHeight,
  );
  return (
    <div
      ref={place}
      role="presentation"
      className={classes.pile}
      style={drawn ? undefined : { height }}
    >
      {drawn ? piece.rows.map((r, n) => children(r, piece.start + n)) : null}
    </div>
  );
}

/** The "More actions" menu of a row or a card. `items` is called only while the menu is open. */
export function RowMenu({ name, items }: { name: string; items: () => MenuItem[] }) {
  const [opened, setOpened] = useState(false);
  return (
    <Menu opened={opened} onChange={setOpened} withinPortal>
      <Menu.Target>
        <ActionIcon
          variant="subtle"
          color="gray"
          size={28}
          aria-label={`More actions for ${name}`}
          data-row-menu
        >
          <IconDots size={16} stroke={1.75} />
        </ActionIcon>
      </Menu.Target>
      <Menu.Dropdown>
        {opened ? items().map((item) => <Item key={item.label} item={item} />) : null}
      </Menu.Dropdown>
    </Menu>
  );
}

/** One item of a menu. A blocked item can still get the focus, and shows its reason. */
export function Item({ item }: { item: MenuItem }) {
  const entry = (
    <Menu.Item
      leftSection={item.icon}
      onClick={item.blocked ? undefined : item.onClick}
      aria-disabled={item.blocked ? true : undefined}
      data-disabled={item.blocked ? true : undefined}
      closeMenuOnClick={!item.blocked}
      c={item.danger && !item.blocked ? 'var(--ms-bad-text-ink)' : undefined}
    >
      {item.label}
      {item.blocked ? <span className={classes.blocked}>{item.blocked}</span> : null}
    </Menu.Item>
  );
  return (
    <>
      {item.divided ? <Menu.Divider /> : null}
      {item.blocked ? <Tooltip label={item.blocked}>{entry}</Tooltip> : entry}
    </>
  );
}
