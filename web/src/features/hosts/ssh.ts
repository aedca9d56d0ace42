import type { SshAccess } from '~/api/schema';

export interface SshDraft {
  login: string;
  /** `own` is Mainstay's own SSH key, which needs no input. The other two values name the field that holds the secret. */
  signIn: 'own' | 'key' | 'password';
  key: string;
  password: string;
  /** The host key that the machine at `login` showed. */
  hostKey?: { fingerprint: string; changed: boolean; confirmed: boolean };
}

export const NO_SSH: SshDraft = { login: '', signIn: 'own', key: '', password: '' };

/** What a stored draft leaves out. The host key is among it, so that it is confirmed again. */
export const SSH_SECRETS = ['key', 'password', 'hostKey'];

/** A fingerprint is sent only once it is confirmed. */
export const accessOf = (d: SshDraft): SshAccess => ({
  login: d.login.trim(),
  fingerprint: d.hostKey?.confirmed ? d.hostKey.fingerprint : undefined,
  ssh_key: d.signIn === 'key' ? d.key : undefined,
  password: d.signIn === 'password' ? d.password : undefined,
});

/** Returns why the form cannot be sent yet, or `undefined` if it can. */
export function sshBlocked(d: SshDraft): string | undefined {
  if (!d.login.trim() || (d.signIn !== 'own' && !d[d.signIn])) return 'Complete the form.';
  return d.hostKey && !d.hostKey.confirmed ? 'Confirm the fingerprint.' : undefined;
}

/** The host key that a refusal asks about. */
export function hostKeyOf(error: unknown): SshDraft['hostKey'] {
  const { code, choices } = (error ?? {}) as { code?: string; choices?: string[] };
  const changed = code === 'host_key_changed';
  return choices?.[0] && (changed || code === 'host_key_unknown')
    ? { fingerprint: choices[0], changed, confirmed: false }
    : undefined;
}
