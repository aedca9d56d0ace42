import type { NodeSize } from '~/api/schema';
import { isUnreadable } from '~/shared/lib/amounts';

/** As plans count. */
export const GB = 2 ** 30;

/** No plan can have this name. */
export const CUSTOM = '*';

/** What the fields of a size hold. Memory and disk are in GB; what cannot be read is a string. */
export interface SizeChoice {
  plan: string;
  cpus: number | string;
  memory: number | string;
  disk: number | string;
}

export const NO_SIZE: SizeChoice = { plan: '', cpus: '', memory: '', disk: '' };

export const isSizeUnreadable = ({ plan, memory, disk }: SizeChoice): boolean =>
  plan === CUSTOM && [memory, disk].some(isUnreadable);

/** The request for it; nothing while nothing is chosen or an amount cannot be read. */
export function sizeOf({ plan, cpus, memory, disk }: SizeChoice): NodeSize | undefined {
  if (plan !== CUSTOM) return plan ? { plan } : undefined;
  if (isSizeUnreadable({ plan, cpus, memory, disk })) return undefined;
  const amount = (value: number | string, unit: number) =>
    value === '' || Number.isNaN(Number(value)) ? undefined : Math.round(Number(value) * unit);
  const size = {
    cpus: amount(cpus, 1),
    memory_bytes: amount(memory, GB),
    storage_bytes: amount(disk, GB),
  };
  return Object.values(size).some((value) => value !== undefined) ? size : undefined;
}
