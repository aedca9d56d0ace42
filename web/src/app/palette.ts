import { createSpotlight } from '@mantine/spotlight';
import { useEffect, useSyncExternalStore } from 'react';

export const [paletteStore, palette] = createSpotlight();
export const openPalette = () => palette.open();

/** An action on the object that the current page shows. The page offers it, and the command palette lists it. */
export interface Command {
  id: string;
  label: string;
  run: () => void;
  hint?: string;
  /** Further words by which the search finds the command. */
  keywords?: string;
}

let commands: readonly Command[] = [];
const listeners = new Set<() => void>();

function set(next: readonly Command[]) {
  commands = next;
  for (const listener of listeners) listener();
}

function subscribe(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export const usePageCommands = () => useSyncExternalStore(subscribe, () => commands);

/** Offers commands in the palette while the calling page is mounted. */
export function useCommands(offered: readonly Command[]) {
  const key = offered.map((c) => `${c.id} ${c.label}`).join('\n');
  useEffect(() => {
    set(offered);
    return () => set([]);
    // The commands are replaced only when an ID or a label changes, not at each render.
    // oxlint-disable-next-line react/exhaustive-deps
  }, [key]);
}
