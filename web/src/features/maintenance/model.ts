import type { NodeSize } from '~/api/schema';
import { isUnreadable } from '~/shared/lib/amounts';

/** The sizes of plans are given in GB of 2^30 bytes. */
export const GB = 2 ** 30;

/** The value of `plan` when the user enters the CPUs, memory and disk by hand. No real plan can have this name. */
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

/** Converts the fields to the size in a request. Returns `undefined` if nothing is chosen, or if an amount cannot be read. */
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
