import { useSyncExternalStore } from 'react';

/** What this browser remembers of how somebody likes the page. Nothing here is secret. */
export interface Preferences {
  compact: boolean;
  hour12: boolean;
  /** Whether keyboard shortcuts without a modifier key are on. */
  singleKeys: boolean;
  /** Whether the terminal is in its mode for screen readers. */
  screenReader: boolean;
  /** Columns left out, by table. */
  hidden: Record<string, string[]>;
  /** The project that was open last. */
  project: string | null;
  /** The projects whose checklist for production the user has opened. */
  checklistOpenIn: string[];
}

// The list of all backups has a column for the cluster, so its duration (`took`) is hidden to fit a laptop's screen.
const defaults: Preferences = {
  compact: false,
  hour12: false,
  singleKeys: true,
  screenReader: false,
  hidden: { 'all-backups': ['took'] },
  project: null,
  checklistOpenIn: [],
};
const KEY = 'mainstay-preferences';

function read(): Preferences {
  try {
    const kept: unknown = JSON.parse(localStorage.getItem(KEY) ?? '{}');
    return typeof kept === 'object' && kept !== null ? { ...defaults, ...kept } : defaults;
  } catch {
    return defaults;
  }
}

let current = read();
const listeners = new Set<() => void>();

export function preference<K extends keyof Preferences>(name: K): Preferences[K] {
  return current[name];
}

export function prefer(change: Partial<Preferences>) {
  current = { ...current, ...change };
  try {
    localStorage.setItem(KEY, JSON.stringify(current));
  } catch {
    // If the browser refuses to store it, the change lasts until the page is loaded again.
  }
  for (const tell of listeners) tell();
}

function subscribe(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export function usePreference<K extends keyof Preferences>(name: K): Preferences[K] {
  return useSyncExternalStore(subscribe, () => current[name]);
}
