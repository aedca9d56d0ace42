/** The query keys. `merge.ts` finds the queries that an event changes by their `noun`, in the plural. */
export const keys = {
  all: (project: string, noun: string) => [project, noun] as const,
  lists: (project: string, noun: string) => [project, noun, 'list'] as const,
  list: (project: string, noun: string, filters: Record<string, unknown> = {}) =>
    [project, noun, 'list', filters] as const,
  detail: (project: string, noun: string, id: string) => [project, noun, 'detail', id] as const,
  /**
   * The dry run of an action. Its key is not below its noun, because the noun's queries are fetched
   * again after the action has started, and the server would then refuse the dry run.
   */
  plan: (
    project: string,
    noun: string,
    id: string,
    action: string,
    options: Record<string, unknown> = {},
  ) => [project, 'planned', noun, id, action, options] as const,
  /** Data that belongs to an object and has no events, such as its settings or a node's log. */
  part: (
    project: string,
    noun: string,
    id: string,
    part: string,
    options: Record<string, unknown> = {},
  ) => [project, noun, 'part', id, part, options] as const,
};

/** The nouns of the event stream. */
const STREAMED_NOUNS: readonly unknown[] = [
  'alerts',
  'backups',
  'clusters',
  'groups',
  'members',
  'notifiers',
  'operations',
  'restores',
  'schedules',
  'storages',
];

/** Whether events keep the query with this key up to date. */
export function isStreamed([, noun, shape]: readonly unknown[]): boolean {
  return STREAMED_NOUNS.includes(noun) && (shape === 'list' || shape === 'detail');
}

/** Whether the query with this key is a dry run. */
export const isPlan = (key: readonly unknown[]) => key[1] === 'planned';

declare module '@tanstack/react-query' {
  interface Register {
    queryMeta: {
      /** Whether an object matches the list's filters. A filtered list without it is fetched again after each event. */
      belongs?: (object: never) => boolean;
      /** The list keeps at most this many of the newest objects. */
      most?: number;
    };
  }
}
