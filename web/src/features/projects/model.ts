import { nameWrong } from '~/shared/lib/name';

/** Why a project cannot be called so, or nothing. */
export function nameFault(name: string, taken: readonly string[]): string | undefined {
  return (
    nameWrong(name) ??
    (taken.includes(name) ? `A project named ${name} already exists.` : undefined)
  );
}
