import { createContext } from 'react';

/** Closes the dialog around a link, which would otherwise cover the page that the link leads to. */
export const LeaveDialog = createContext<(() => void) | undefined>(undefined);
