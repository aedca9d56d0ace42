import type { MaintenanceWindow, SetMaintenanceWindow } from '~/api/schema';

/** What the fields of a maintenance window hold. */
export interface WindowChoice {
  on: boolean;
  window: string;
  zone: string;
  autoUpgrade: boolean;
  weeklyRestart: boolean;
}

/** The fields of a cluster that has no window yet. `window` is the server's default. */
export const unsetWindow = (window: string, zone: string, canUpgrade: boolean): WindowChoice => ({
  on: false,
  window,
  zone,
  autoUpgrade: canUpgrade,
  weeklyRestart: false,
});

export const savedWindow = (saved: MaintenanceWindow): WindowChoice => ({
  on: true,
  window: saved.window,
  zone: saved.time_zone,
  autoUpgrade: saved.auto_upgrade,
  weeklyRestart: saved.weekly_restart,
});

export function windowBody({
  on,
  window,
  zone,
  autoUpgrade,
  weeklyRestart,
}: WindowChoice): SetMaintenanceWindow {
  return on
    ? { window, time_zone: zone.trim(), auto_upgrade: autoUpgrade, weekly_restart: weeklyRestart }
    : { window: 'off' };
}

/** 22 h, or 90 min. */
export function windowLength(begins: string, ends: string): string {
  const minutes = Math.round((Date.parse(ends) - Date.parse(begins)) / 60_000);
  return minutes % 60 === 0 ? `${minutes / 60} h` : `${minutes} min`;
}
