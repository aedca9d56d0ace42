export const isEqual = (a: unknown, b: unknown) => JSON.stringify(a) === JSON.stringify(b);

const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

const has = (list: unknown[], item: unknown) => list.some((other) => isEqual(other, item));

/** Applies to `current` the changes that turned `base` into `edited`. A list counts as a set. Where both changed a value, the edit wins. */
export function rebase<T>(edited: T, base: T, current: T): T {
  if (isEqual(edited, base)) return current;
  if (Array.isArray(edited) && Array.isArray(base) && Array.isArray(current)) {
    const kept = current.filter((item) => has(edited, item) || !has(base, item));
    const added = edited.filter((item) => !has(base, item) && !has(current, item));
    return [...kept, ...added] as T;
  }
  if (isRecord(edited) && isRecord(base) && isRecord(current)) {
    const keys = Object.keys({ ...current, ...edited });
    return Object.fromEntries(
      keys.map((key) => [key, rebase(edited[key], base[key], current[key])]),
    ) as T;
  }
  return edited;
}
