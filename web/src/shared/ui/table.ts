import { useEffect, useMemo, useRef, useState } from 'react';

export interface Sort {
  by: string;
  /** Whether the order is descending. */
  down?: boolean;
}

type Value = string | number | null | undefined;

/** A property of the rows by which a list can be filtered and sorted. */
export interface Field<T> {
  id: string;
  head: string;
  cell?: (row: T) => unknown;
  /** What the filter searches. A cell that is plain text needs none. */
  text?: (row: T) => Value;
  /** What it is sorted by, if not by its text. */
  sort?: (row: T) => Value;
  /** A formatted number does not sort by its text, so it needs `sort`. */
  number?: boolean;
}

function textOf<T>(field: Field<T>, row: T): Value {
  const value = (field.text ?? field.cell)?.(row);
  return typeof value === 'string' || typeof value === 'number' ? value : undefined;
}

/** How many rows are examined to decide whether a column's cells are plain text. */
const SAMPLE = 50;

export function isSortable<T>(field: Field<T>, rows: readonly T[]): boolean {
  if (field.sort || field.text) return true;
  return !field.number && rows.slice(0, SAMPLE).some((row) => textOf(field, row) !== undefined);
}

/** Returns the rows that have every typed word in one of their fields, in upper or lower case. */
export function matching<T>(
  rows: readonly T[],
  fields: readonly Field<T>[],
  typed: string,
): readonly T[] {
  const words = typed.toLowerCase().match(/\S+/g);
  if (!words) return rows;
  return rows.filter((row) => {
    const text = fields
      .map((field) => textOf(field, row))
      .join(' ')
      .toLowerCase();
    return words.every((word) => text.includes(word));
  });
}

const collator = new Intl.Collator('en', { numeric: true });

/** Sorts rows by the field that `sort` names, or else by `order`. Missing values come last in both directions. */
export function sorted<T>(
  rows: readonly T[],
  columns: readonly Field<T>[],
  sort?: Sort,
  order?: (a: T, b: T) => number,
): T[] {
  const field = columns.find((c) => c.id === sort?.by);
  if (!field) return order ? rows.toSorted(order) : [...rows];
  const by = field.sort ?? ((row: T) => textOf(field, row));
  return rows.toSorted((a, b) => {
    const [x, y] = [by(a), by(b)];
    const missing = Number(x === null || x === undefined) - Number(y === null || y === undefined);
    if (missing !== 0 || x === null || x === undefined || y === null || y === undefined)
      return missing;
    const comparison =
      typeof x === 'number' && typeof y === 'number'
        ? x - y
        : collator.compare(String(x), String(y));
    return sort?.down ? -comparison : comparison;
  });
}

/**
 * Keeps the rows in the order of the IDs `before`, so that they do not move under the user's pointer. New rows that sort after all of them
 * are appended. Other new rows are held back, and `waiting` counts them.
 */
export function steady<T>(
  before: readonly string[],
  wanted: readonly T[],
  id: (row: T) => string,
): { shown: T[]; waiting: number } {
  const now = new Map(wanted.map((row) => [id(row), row]));
  const shown = before.map((key) => now.get(key)).filter((row) => row !== undefined);
  const held = new Set(before);
  const after = wanted.slice(wanted.findLastIndex((row) => held.has(id(row))) + 1);
  return { shown: [...shown, ...after], waiting: wanted.length - shown.length - after.length };
}

/**
 * Freezes the order of the rows from `hold()` until `release()`. `viewKey` stands for the sort order and the filter: when it changes, the
 * new order is shown at once.
 */
export function useSteady<T>(wanted: T[], id: (row: T) => string, viewKey: string) {
  const [held, setHeld] = useState<{ ids: string[]; viewKey: string }>();
  // `id` may be a new function in each render, but it returns the same IDs.
  const { shown, waiting } = useMemo(
    () =>
      held?.viewKey === viewKey ? steady(held.ids, wanted, id) : { shown: wanted, waiting: 0 },
    // oxlint-disable-next-line react/exhaustive-deps
    [held, wanted, viewKey],
  );
  const hold = () =>
    setHeld((before) => (before?.viewKey === viewKey ? before : { ids: wanted.map(id), viewKey }));
  const release = () => setHeld(undefined);
  return { shown, waiting, hold, release };
}

/** Returns the IDs of the rows whose value `stateOf` differs from that in `before`. New rows do not count. */
export function changed<T>(
  before: ReadonlyMap<string, T>,
  rows: readonly T[],
  id: (row: T) => string,
  stateOf: (row: T) => string,
): Set<string> {
  const ids = new Set<string>();
  for (const row of rows) {
    const was = before.get(id(row));
    if (was !== undefined && was !== row && stateOf(was) !== stateOf(row)) ids.add(id(row));
  }
  return ids;
}

const NONE: ReadonlySet<string> = new Set();

/** Returns the IDs of the rows whose value `stateOf` changed within the last second. */
export function useFlash<T>(
  rows: readonly T[],
  id: (row: T) => string,
  stateOf?: (row: T) => string,
): ReadonlySet<string> {
  const before = useRef<ReadonlyMap<string, T>>(new Map());
  const [flashing, setFlashing] = useState(NONE);
  const latest = useRef({ id, stateOf });
  useEffect(() => {
    latest.current = { id, stateOf };
  });
  useEffect(() => {
    const { id: idOf, stateOf: watched } = latest.current;
    if (!watched) return;
    const ids = changed(before.current, rows, idOf, watched);
    before.current = new Map(rows.map((row) => [idOf(row), row]));
    if (ids.size > 0) setFlashing(ids);
  }, [rows]);
  useEffect(() => {
    if (flashing.size === 0) return;
    const timer = setTimeout(() => setFlashing(NONE), 1000);
    return () => clearTimeout(timer);
  }, [flashing]);
  return flashing;
}
