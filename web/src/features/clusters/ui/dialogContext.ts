import { createContext, useContext } from 'react';
import type { DialogSearch } from '~/search';

/** The dialogs of a cluster; every button, key and command of its pages opens one of these. */
export type Dialog =
  | {
      what:
        | 'backup'
        | 'add'
        | 'rotate'
        | 'start'
        | 'stop'
        | 'restart'
        | 'resize'
        | 'delete'
        | 'network'
        | 'upgrade'
        | 'undo-upgrade'
        | 'migrate';
    }
  | {
      what:
        | 'dump'
        | 'copy'
        | 'refresh'
        | 'reindex'
        | 'release'
        | 'shards'
        | 'start-empty'
        | 'finalize-upgrade'
        | 'continue-upgrade';
    }
  | { what: 'resync'; node?: string }
  | { what: 'use-storage'; storage: string }
  | { what: 'restore'; backup: string }
  | { what: 'move' | 'promote' | 'reboot' | 'remove'; node: string };

/** The dialog that an address asks for. One that lacks its node or storage is not opened. */
export function linkedDialog({
  dialog: what,
  subject,
}: DialogSearch): Exclude<Dialog, { what: 'restore' }> | undefined {
  switch (what) {
    case undefined:
      return undefined;
    case 'move':
    case 'promote':
    case 'reboot':
    case 'remove':
      return subject ? { what, node: subject } : undefined;
    case 'resync':
      return { what, node: subject };
    case 'use-storage':
      return subject ? { what, storage: subject } : undefined;
    default:
      return { what };
  }
}

export const DialogContext = createContext<(dialog: Dialog) => void>(() => undefined);

export const useDialog = () => useContext(DialogContext);
