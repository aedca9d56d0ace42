import { useState } from 'react';
import { deepEqual } from '@tanstack/react-router';

/**
 * A value that is kept in the URL, and changes at once. The router needs a moment for each change. A field that waits for it gets its old
 * text back after each key, which moves the caret to the end.
 */
export function useUrlState<T>(inUrl: T): [T, (next: T) => void] {
  // `pending` has the changes that the URL does not show yet, oldest first.
  const [{ seen, pending }, setState] = useState({ seen: inUrl, pending: [] as T[] });
  if (!deepEqual(seen, inUrl)) {
    const arrived = pending.findIndex((value) => deepEqual(value, inUrl));
    // Any other value comes from a link or the Back button, and replaces the changes.
    setState({ seen: inUrl, pending: arrived < 0 ? [] : pending.slice(arrived + 1) });
  }
  const announce = (next: T) =>
    setState((before) => ({ ...before, pending: [...before.pending, next] }));
  return [pending.at(-1) ?? inUrl, announce];
}
