import { useSyncExternalStore } from 'react';

/** The components that show a relative time, such as "5 min ago". One timer updates them all, except while the tab is hidden. */
const listeners = new Set<() => void>();
let timer: ReturnType<typeof setInterval> | undefined;
let drift = 0;
let now = Date.now();

function tick() {
  if (document.hidden) return;
  now = Date.now() + drift;
  for (const tell of listeners) tell();
}

function subscribe(listener: () => void) {
  listeners.add(listener);
  if (!timer) {
    now = Date.now() + drift;
    timer = setInterval(tick, 1000);
  }
  return () => {
    listeners.delete(listener);
    if (listeners.size === 0) {
      clearInterval(timer);
      timer = undefined;
    }
  };
}

/**
 * Sets how far the browser's clock is behind the server's, so that relative times follow the server's clock. A difference of up to 5
 * seconds is ignored.
 */
export function setDrift(ms: number) {
  drift = Math.abs(ms) > 5000 ? ms : 0;
}

export const clockDrift = () => drift;

export const serverNow = () => Date.now() + drift;

/** Returns the server's time, rounded down to a multiple of `every` ms. The component renders again when that value changes. */
export function useNow(every = 1000): number {
  return useSyncExternalStore(subscribe, () => Math.floor(now / every) * every);
}
