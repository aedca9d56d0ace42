import type { Parameter } from '~/api/schema';
import { bytes } from '~/shared/lib/bytes';
import { duration } from '~/shared/lib/time';

/** Formats bytes as engines write them, in units of 1024, such as `64MB`. */
const binary = (n: number): string => {
  for (const [unit, size] of [
    ['TB', 1024 ** 4],
    ['GB', 1024 ** 3],
    ['MB', 1024 ** 2],
    ['kB', 1024],
  ] as const)
    if (n >= size) return `${Math.round((n / size) * 10) / 10}${unit}`;
  return bytes(n);
};

/** Describes the allowed values of a parameter, for the hint below its field. */
export function rangeOf({ kind }: Parameter): string {
  switch (kind.type) {
    case 'integer':
      return `${kind.min} – ${kind.max}${kind.unit ? ` ${kind.unit}` : ''}`;
    case 'decimal':
      return `${kind.min} – ${kind.max}`;
    case 'size':
      return `${binary(kind.min)} – ${binary(kind.max)}, e.g. 64MB`;
    case 'duration':
      return `${duration(kind.min / 1000)} – ${duration(kind.max / 1000)}, e.g. 5min`;
    case 'one_of':
      return kind.values.join(', ');
    case 'boolean':
      return 'on or off';
    case 'text':
      if (kind.is_line) return 'one line of text';
      if (kind.form)
        return kind.form === 'host'
          ? 'a host name or an address, without a port'
          : 'a URL that begins with http:// or https://';
      return 'at most 500 characters, without quotes, backticks, \\, $ or control characters';
    default:
      return 'see the manual of the engine';
  }
}

/**
 * Returns why a value is invalid, or `undefined`. Sizes and durations have many spellings, so their range is checked only by the server.
 */
export function fault(parameter: Parameter, value: string): string | undefined {
  const { kind } = parameter;
  if (kind.type === 'one_of')
    return kind.values.includes(value) ? undefined : `Must be one of ${kind.values.join(', ')}.`;
  if (kind.type === 'text' && !kind.form)
    return /^[^'"`\\$\p{Cc}]{0,500}$/u.test(value) ? undefined : `Must have ${rangeOf(parameter)}.`;
  // Engines and Mainstay read a bare number in different units. Zero is the same in all of them.
  const lacksUnit = Number(value) > 0;
  if (kind.type === 'size' && lacksUnit) return 'Add a unit: B, kB, MB or GB.';
  if (kind.type === 'duration' && lacksUnit) return 'Add a unit: ms, s, min or h.';
  if (kind.type !== 'integer' && kind.type !== 'decimal') return undefined;
  // An integer that is typed with a unit is left to the server too.
  if (kind.type === 'integer' && kind.unit && /^\d.*[a-z]$/i.test(value.trim())) return undefined;
  const n = value.trim() === '' ? Number.NaN : Number(value);
  const fits = n >= kind.min && n <= kind.max && (kind.type === 'decimal' || Number.isInteger(n));
  return fits ? undefined : `Must be between ${rangeOf(parameter).replace(' – ', ' and ')}.`;
}

export interface Changed {
  parameter: Parameter;
  from: string;
  to: string;
  /** Whether the parameter goes back to its default. */
  reset: boolean;
}

/**
 * Returns the parameters whose value in `draft` differs from the saved `settings`. `null` in the draft resets a parameter to its default.
 */
export function changed(
  parameters: readonly Parameter[],
  settings: Readonly<Record<string, string>>,
  draft: Readonly<Record<string, string | null>>,
): Changed[] {
  return parameters.flatMap((parameter) => {
    const wanted = draft[parameter.name];
    if (wanted === undefined) return [];
    const from = settings[parameter.name] ?? parameter.default;
    const to = wanted ?? parameter.default;
    // A parameter of the application differs from a missing one even if it is empty.
    const isSame = parameter.custom
      ? (wanted ?? undefined) === settings[parameter.name]
      : from === to;
    return isSame ? [] : [{ parameter, from, to, reset: wanted === null }];
  });
}

/** A parameter belongs to the first group that fits its name. The order in which they are shown is `SHOWN`. */
const GROUPS: [title: string, names: RegExp][] = [
  ['Autovacuum', /vacuum/],
  [
    'Logging and monitoring',
    /^(log_|track_|slow|latency-|auto_explain|pg_stat_|pgaudit)|long_query_time|performance_schema|print_all/,
  ],
  [
    'Durability and replication',
    /wal_|checkpoint|commit|standby|^append|aof|^save$|log_file|redo_log/,
  ],
  [
    'Connections and timeouts',
    /connections|clients|timeout|keepalive|packet|statement_time|execution_time|^busy-|^client-|^proto-/,
  ],
  ['Memory', /mem|buffer|cache_size|huge_pages|table_size|^lazyfree|^lfu-|expire/],
  [
    'Queries',
    /cost|plan_|^enable_|^geqo|^optimizer_|stats_|_ft_|^ft_|collapse|statistics|^jit|parallel|locks_per|prepared|sql_mode|time_?zone|concat|ft_min/,
  ],
  ['Data structures', /^(hash|list|z?set|stream)-|rehashing/],
];
const OTHER = 'Other';
const CUSTOM = 'Application';
/** The titles in the order of display. It must list every title of `GROUPS`, or that group's parameters are not shown. */
const SHOWN = [
  CUSTOM,
  'Connections and timeouts',
  'Memory',
  'Queries',
  'Data structures',
  'Durability and replication',
  'Autovacuum',
  'Logging and monitoring',
  OTHER,
];

export const groupOf = (p: Parameter): string =>
  p.custom ? CUSTOM : (GROUPS.find(([, names]) => names.test(p.name))?.[0] ?? OTHER);

/** Describes a new parameter of the application, if the text is a name such as `app.tenant`. The server refuses the names of libraries. */
export function customParameter(text: string): Parameter | undefined {
  const name = text.trim().toLowerCase();
  if (!/^[a-z_]\w*(\.[a-z_]\w*)+$/.test(name)) return undefined;
  return {
    name,
    kind: { type: 'text', is_line: true },
    default: '',
    needs_restart: false,
    custom: true,
    description: 'A parameter of the application; every login can read it',
  };
}

/** The groups that have any of these parameters. */
export function grouped(
  parameters: readonly Parameter[],
): { title: string; parameters: Parameter[] }[] {
  return SHOWN.map((title) => ({
    title,
    parameters: parameters.filter((p) => groupOf(p) === title),
  })).filter((g) => g.parameters.length > 0);
}

/** Whether each word is in the parameter's name, description or group. */
export function matches(p: Parameter, search: string): boolean {
  const text = `${p.name} ${p.description} ${groupOf(p)}`.toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word));
}
