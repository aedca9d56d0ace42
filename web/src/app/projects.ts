import type { Me } from '~/api/schema';
import { preference } from '~/shared/lib/preferences';

type Roles = Me['roles'];

/** Returns the user's role in the project with this name or ID, or `undefined` if the user has no access to it. */
export const roleIn = (roles: Roles, project: string | undefined): Roles[number] | undefined =>
  roles.find((role) => role.project === project || role.project_id === project);

/** Returns the project that was used last, or else `default` or the user's first project. A user may have none. */
export function homeProject(roles: Roles): string | undefined {
  const lastUsed = roleIn(roles, preference('project') ?? undefined);
  return (lastUsed ?? roleIn(roles, 'default') ?? roles[0])?.project;
}
