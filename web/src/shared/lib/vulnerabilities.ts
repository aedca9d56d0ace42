import { isProblem } from '~/api/problem';
import type { Vulnerability } from '~/api/schema';

/** Returns the vulnerabilities for which a request was refused, if it was. */
export const vulnerabilitiesOf = (error: unknown): Vulnerability[] | undefined =>
  isProblem(error) && error.code === 'known_vulnerabilities' ? error.vulnerabilities : undefined;

/** The part of a request that accepts vulnerabilities. */
export const acceptance = (accepted: readonly Vulnerability[]) =>
  accepted.length > 0 ? { accept_vulnerabilities: accepted.map(({ id }) => id) } : {};
