import type { PatchStorage, Storage } from '~/api/schema';
import { addable, filled, type Draft, type Field } from './model';

const LOGIN = ['access_key', 'secret_key', 'session_token', 'ssh_key', 'host_key', 'ca'] as const;

const stays = 'Leave empty to keep the current value';

const helps: Record<string, string> = {
  access_key: 'Enter its secret key too. Leave empty to keep the current one',
  secret_key: 'Leave empty to keep the current one. Stored encrypted',
  session_token:
    'Only for temporary credentials. A new secret key without it removes the current token',
  ssh_key: 'Leave empty to keep the current one. OpenSSH, PEM; stored encrypted',
};

/** Returns the form fields for changing a storage's credentials, all of them optional. A local directory has none. */
export function loginFields({ kind, location }: Storage): readonly Field[] {
  if (kind === 'borg' && !location.startsWith('ssh://')) return [];
  const fields = addable.find((k) => k.kind === kind)?.fields ?? [];
  return LOGIN.flatMap((name) => fields.filter((f) => f.name === name)).map((f) => ({
    ...f,
    required: false,
    help: helps[f.name] ?? stays,
  }));
}

/** Returns the form's error messages, by the name of their field. */
export function loginFaults(draft: Draft): Draft {
  const has = (name: string) => Boolean(draft[name]?.trim());
  if (has('secret_key')) return {};
  if (has('access_key')) return { secret_key: 'A new access key needs its secret key.' };
  return has('session_token') ? { secret_key: 'A session token needs its secret key.' } : {};
}

/** Builds the request from the fields that were filled in, so that the others keep their values. */
export const loginBody = (fields: readonly Field[], draft: Draft): PatchStorage =>
  filled(fields, draft) as PatchStorage;
