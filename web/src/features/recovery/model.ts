import type { Storage, WhatIsThere } from '~/api/schema';
import { isHere } from '~/features/storages';
import { count } from '~/shared/lib/bytes';
import { asSentence } from '~/shared/lib/messages';
import type { Tone } from '~/shared/lib/statuses';

/** Returns the `mainstay recover` command that reads this storage on an empty machine. It has no secrets: `FILE` stands for the key or kit. */
export function recoverCommand(s: Storage): string {
  const base = `mainstay recover --key FILE`;
  if (s.kind === 'local' || s.kind === 'snapshot') return `${base} --from ${quoted(s.location)}`;
  if (s.kind === 'borg') return `${base} --kind borg --repository ${quoted(s.location)}`;
  return `${base} --from ${quoted(s.name)}`;
}

function quoted(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** Whether the storage is off-site, so that its backups survive the loss of this machine. */
export const offMachine = (s: Storage): boolean => !isHere(s);

/**
 * Describes the result of testing a recovery key on a storage. Each item of `found` is a repository. Mainstay's own backups have a separate
 * key, so the result is good if the key opens either those or all other repositories.
 */
export function keySays(found: WhatIsThere, storage: string): { tone: Tone; text: string } {
  const unchecked = found.items.filter((f) => f.unchecked);
  if (unchecked.length > 0) {
    return {
      tone: 'unknown',
      text: `The key could not be tested on ${unchecked.length} of ${count(found.items.length, 'repository', 'repositories')} in ${storage}. ${asSentence(unchecked[0]?.error ?? 'try again')}`,
    };
  }
  const result = whatOpens(found, storage);
  const unread = found.items.flatMap((f) => f.backups).find((b) => b.unchecked);
  if (unread)
    return {
      tone: 'unknown',
      text: `${result.text} Not all backups could be checked. ${asSentence(unread.error ?? 'try again')}`,
    };
  const errors = found.items
    .filter((f) => f.opens)
    .flatMap((f) => [f.error, ...f.backups.map((b) => b.error)])
    .filter((error) => typeof error === 'string');
  if (errors[0] === undefined) return result;
  return {
    tone: 'warn',
    text: `${result.text} Not all backups can be restored. ${asSentence(errors[0])}`,
  };
}

function whatOpens(found: WhatIsThere, storage: string): { tone: Tone; text: string } {
  const opened = found.items.filter((f) => f.opens);
  if (opened.length > 0 && opened.every((f) => f.holds === 'control_plane'))
    return {
      tone: 'good',
      text: `The key opens Mainstay’s own backups in ${storage}, and no backups of clusters.`,
    };
  const all = found.items.filter((f) => f.opens || f.holds !== 'control_plane').length;
  if (all === 0 && found.items.length > 0)
    return {
      tone: 'unknown',
      text: `${storage} has only Mainstay’s own backups, and this is not their key.`,
    };
  const except = all < found.items.length ? ' except Mainstay’s own backups' : '';
  const backups = opened.reduce((sum, f) => sum + f.backups.filter((b) => !b.error).length, 0);
  if (all === 0)
    return { tone: 'unknown', text: `${storage} has no backups yet, so the key cannot be tested.` };
  if (opened.length === 0)
    return { tone: 'bad', text: `The key does not open any repository in ${storage}.` };
  if (opened.length < all)
    return {
      tone: 'warn',
      text: `The key opens ${opened.length} of ${count(all, 'repository', 'repositories')} in ${storage}.`,
    };
  return {
    tone: 'good',
    text: `The key opens everything in ${storage}${except}: ${count(backups, 'backup')} in ${count(all, 'repository', 'repositories')}.`,
  };
}

export function keyFile(project: string, name: string): string {
  return `${project}${name === 'default' ? '' : `-${name}`}.recovery-key`;
}
