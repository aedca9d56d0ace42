import type { Operation } from '~/api/schema';

/** The heading of an operation: "Back up". If the server does not know the kind, it is spelled with spaces. */
export function kindTitle({ kind, wording }: Pick<Operation, 'kind' | 'wording'>): string {
  const text = kind.replaceAll('_', ' ');
  return wording?.title ?? text.charAt(0).toUpperCase() + text.slice(1);
}
