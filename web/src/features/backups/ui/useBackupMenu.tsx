import { useState, type ReactNode } from 'react';
import { notifications } from '@mantine/notifications';
import type { Backup } from '~/api/schema';
import { asSentence } from '~/shared/lib/messages';
import { currentOf } from '~/shared/lib/current';
import { useMay } from '~/shared/lib/role';
import type { MenuItem } from '~/shared/ui/DataTable';
import { useOffline } from '~/shared/ui/RoleGate';
import { copiesGoing, isGoing, unusable } from '../model';
import { useMark } from '../queries';
import { BackupDialog, type BackupAsk } from './BackupDialog';
import { useIsAttached } from './useIsAttached';

interface Of {
  project: string;
  show: (b: Backup) => void;
  restore: (b: Backup) => void;
  /** The listed backups, which have the current state of a dialog's backup. */
  backups: readonly Backup[];
}

/** What can be done with a backup, from a row and from its drawer. */
export function useBackupMenu({ project, show, restore, backups }: Of): {
  menu: (b: Backup) => MenuItem[];
  dialogs: ReactNode;
  ask: (ask: BackupAsk) => void;
} {
  const [asked, setAsked] = useState<BackupAsk>();
  const [operator, admin] = [useMay('operator'), useMay('admin')];
  const offline = useOffline();
  const attached = useIsAttached(project);
  const mark = useMark(project);
  const marked = (b: Backup, how: 'pin' | 'unpin' | 'undelete') =>
    mark.mutate(
      { id: b.id, mark: how },
      {
        onError: (e) =>
          void notifications.show({
            title: 'Nothing was changed',
            message: asSentence(e.message),
            color: 'danger',
            autoClose: false,
            role: 'alert',
          }),
      },
    );
  const menu = (b: Backup): MenuItem[] => {
    const blocked = unusable(b);
    const items: (MenuItem | false)[] = [
      { label: 'Open', onClick: () => show(b) },
      operator && {
        label: 'Restore…',
        blocked,
        onClick: () => (attached(b) ? setAsked({ verb: 'steps', backup: b }) : restore(b)),
      },
      operator &&
        !attached(b) && {
          label: 'Test restore',
          blocked,
          divided: true,
          onClick: () => setAsked({ verb: 'drill', backup: b }),
        },
      operator && {
        label: 'Verify again',
        blocked,
        onClick: () => setAsked({ verb: 'verify', backup: b }),
      },
      operator && {
        label: 'Copy to storage…',
        blocked,
        onClick: () => setAsked({ verb: 'copy', backup: b }),
      },
      admin &&
        !attached(b) && {
          label: 'Browse…',
          blocked,
          onClick: () => setAsked({ verb: 'browse', backup: b }),
        },
      admin && {
        label: 'Download…',
        blocked,
        onClick: () => setAsked({ verb: 'download', backup: b }),
      },
      operator && {
        label: b.pinned ? 'Unpin' : 'Pin',
        divided: true,
        blocked: offline ?? (isGoing(b) ? 'The backup is being deleted.' : undefined),
        onClick: () => marked(b, b.pinned ? 'unpin' : 'pin'),
      },
      operator &&
        isGoing(b) && {
          label: 'Keep backup',
          blocked: offline,
          onClick: () => marked(b, 'undelete'),
        },
      operator &&
        copiesGoing(b) && {
          label: 'Keep copies',
          blocked: offline,
          onClick: () => marked(b, 'undelete'),
        },
      admin && {
        label: 'Delete…',
        danger: true,
        blocked: b.pinned
          ? 'The backup is pinned. Unpin it first.'
          : b.status === 'running'
            ? 'The backup is still running.'
            : isGoing(b)
              ? 'The backup is being deleted.'
              : undefined,
        onClick: () => setAsked({ verb: 'delete', backup: b }),
      },
    ];
    return items.filter((i) => i !== false);
  };
  const dialogs = asked ? (
    <BackupDialog
      project={project}
      asked={{ ...asked, backup: currentOf(asked.backup, backups) }}
      onClose={() => setAsked(undefined)}
    />
  ) : null;
  return { menu, dialogs, ask: setAsked };
}
