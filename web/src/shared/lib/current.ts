/**
 * Returns the current state of the object that a user has chosen, such as a dialog's subject. If the
 * list no longer has it, the chosen state remains, so that a dialog can report the deletion.
 */
export function currentOf<T extends { id: string }>(chosen: T, items: readonly T[] | undefined): T {
  return items?.find((item) => item.id === chosen.id) ?? chosen;
}
