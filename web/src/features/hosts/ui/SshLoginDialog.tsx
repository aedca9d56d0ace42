import type { Host } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { useChangeHost } from '../queries';
import { accessOf, hostKeyOf, NO_SSH, SSH_SECRETS, sshBlocked, type SshDraft } from '../ssh';
import { HostKey } from './HostKey';
import { SshFields } from './SshFields';

/**
 * Sets the SSH login of a host. The server refuses an unknown or changed host key, and sends its fingerprint. The dialog shows that in
 * place of an error, and the user confirms it and saves again.
 */
export function SshLoginDialog({
  project,
  host: h,
  onClose,
}: {
  project: string;
  host: Host;
  onClose: () => void;
}) {
  const [ssh, setSsh] = useDraft<SshDraft>(
    `ssh-${h.id}`,
    { ...NO_SSH, login: h.ssh ?? '' },
    SSH_SECRETS,
  );
  const act = useChangeHost(project, h.id);
  const save = () =>
    act.mutate(
      { ssh: accessOf(ssh) },
      {
        onSuccess: onClose,
        onError: (e) =>
          setSsh((now) =>
            now.login === ssh.login ? { ...now, hostKey: hostKeyOf(e) ?? now.hostKey } : now,
          ),
      },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`SSH login of ${h.name}`}
      action={ssh.hostKey || h.ssh ? 'Save' : 'Continue'}
      busy={act.isPending}
      error={hostKeyOf(act.error) ? undefined : act.error}
      blocked={sshBlocked(ssh)}
      onConfirm={save}
    >
      <p style={{ margin: 0 }}>
        Mainstay uses this login to upgrade the host. The login is tested before it is saved.
      </p>
      <SshFields project={project} value={ssh} error={act.error} onChange={setSsh} />
      {ssh.hostKey ? (
        <HostKey
          key={ssh.hostKey.fingerprint}
          hostKey={ssh.hostKey}
          onChange={(hostKey) => setSsh({ ...ssh, hostKey })}
        />
      ) : null}
    </ConfirmDialog>
  );
}
