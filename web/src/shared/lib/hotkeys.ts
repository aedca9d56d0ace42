import { useEffect, useRef } from 'react';
import { preference } from './preferences';

/** The handlers by shortcut. A shortcut is one key, such as `f`, or two keys that are pressed within a second, such as `g c`. */
type Keys = Record<string, (event: KeyboardEvent) => void>;

/** Whether the key is no shortcut: it has a modifier, was already handled, or was pressed in a field, menu, terminal or open dialog. */
function taken(event: KeyboardEvent): boolean {
  if (event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented) return true;
  const target = event.target as HTMLElement | null;
  if (
    target?.closest(
      'input, textarea, select, [contenteditable], [role="menu"], [role="dialog"], [role="alertdialog"], [role="listbox"], .xterm',
    )
  )
    return true;
  return (
    document.querySelector('[role="dialog"][data-modal-content], [role="alertdialog"]') !== null
  );
}

/** Listens for these shortcuts on the whole page, unless the user has turned single-key shortcuts off. */
export function useKeys(keys: Keys, enabled = true) {
  const current = useRef(keys);
  useEffect(() => {
    current.current = keys;
  });
  useEffect(() => {
    if (!enabled) return;
    let before: { key: string; at: number } | undefined;
    const listen = (event: KeyboardEvent) => {
      if (taken(event) || !preference('singleKeys')) return;
      const pair =
        before && event.timeStamp - before.at < 1000 ? `${before.key} ${event.key}` : undefined;
      before = { key: event.key, at: event.timeStamp };
      const run = (pair && current.current[pair]) ?? current.current[event.key];
      if (!run) return;
      event.preventDefault();
      run(event);
    };
    document.addEventListener('keydown', listen);
    return () => document.removeEventListener('keydown', listen);
  }, [enabled]);
}
