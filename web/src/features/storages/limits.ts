import type { PatchStorage, Storage } from '~/api/schema';

/** The form for a storage's limits, as they are typed. `bandwidth` is in megabytes a second. An empty field means no limit. */
export interface LimitsDraft {
  bandwidth: number | string;
  parallel: number | string;
  read_budget: number | string;
}

const MB = 1_000_000;
const LEAST_MB = 0.1;
const MOST_READS = 31;

export const READ_BUDGET_HELP =
  'Full reads a month that scrubs and automatic restore tests may make together.';

export const limitsDraft = (s: Storage): LimitsDraft => ({
  bandwidth: s.bandwidth ? s.bandwidth / MB : '',
  parallel: s.parallel ?? '',
  read_budget: s.read_budget ?? '',
});

export function limitsFaults(d: LimitsDraft): Partial<Record<keyof LimitsDraft, string>> {
  const [rate, many] = [Number(d.bandwidth), Number(d.parallel)];
  const reads = Number(d.read_budget);
  return {
    ...(d.bandwidth === '' || (Number.isFinite(rate) && rate >= LEAST_MB)
      ? {}
      : { bandwidth: `Use ${LEAST_MB} MB/s or more, or leave it empty.` }),
    ...(d.parallel === '' || (Number.isInteger(many) && many >= 1)
      ? {}
      : { parallel: 'Use 1 or more, or leave it empty.' }),
    ...(d.read_budget === '' || (Number.isInteger(reads) && reads >= 0 && reads <= MOST_READS)
      ? {}
      : { read_budget: `Use 0 to ${MOST_READS}, or leave it empty.` }),
  };
}

/** Whether a bandwidth limit applies. The kind `snapshot` makes reflinks, so it writes no data that could be slowed. */
export const takesBandwidth = (s: Storage): boolean => s.kind !== 'snapshot';

/** Builds the request. `null` removes a limit. */
export const limitsBody = (d: LimitsDraft, hasBandwidth = true): PatchStorage => ({
  ...(hasBandwidth
    ? { bandwidth: d.bandwidth === '' ? null : Math.round(Number(d.bandwidth) * MB) }
    : {}),
  parallel: d.parallel === '' ? null : Number(d.parallel),
  read_budget: d.read_budget === '' ? null : Number(d.read_budget),
});
