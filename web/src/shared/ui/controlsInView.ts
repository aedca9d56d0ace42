import { createContext } from 'react';
import type { Action } from '~/api/schema';

/** Whether the view around a message has the control for an action. The message then names the control, as a link would do nothing. */
export const HasControl = createContext<(action: Action) => boolean>(() => false);
