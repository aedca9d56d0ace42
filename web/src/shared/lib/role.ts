import { createContext, useContext } from 'react';
import type { Role } from '~/api/schema';

const ladder: readonly Role[] = ['viewer', 'operator', 'admin', 'owner'];

/** Whether `role` is at least as high as `needed`. */
export function covers(role: Role, needed: Role): boolean {
  return ladder.indexOf(role) >= ladder.indexOf(needed);
}

/** The rights of the signed-in user in the current project. `Shell` provides them. */
export interface Standing {
  role: Role;
  /** An administrator of the installation may do everything, whatever `role` is. */
  administrator: boolean;
  project: string;
}

export const StandingContext = createContext<Standing>({
  role: 'viewer',
  administrator: false,
  project: 'default',
});

export const useStanding = () => useContext(StandingContext);

/** Whether the user may do what requires the role `needed`. This only adapts the page; the server checks each request itself. */
export function useMay(needed: Role): boolean {
  const { role, administrator } = useStanding();
  return administrator || covers(role, needed);
}
