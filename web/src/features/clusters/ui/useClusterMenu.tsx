import { useState, type ReactNode } from 'react';
import { notifications } from '@mantine/notifications';
import {
  IconCalendarRepeat,
  IconCopy,
  IconDatabaseExport,
  IconExternalLink,
  IconHistory,
  IconPlayerPlay,
  IconPlayerStop,
  IconTrash,
} from '@tabler/icons-react';
import { useQuery, useQueryClient } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { api, readBody, newIdempotencyKey } from '~/api/client';
import type { Cluster, Operation } from '~/api/schema';
import { trackOperation } from '~/features/operations';
import { currentOf } from '~/shared/lib/current';
import { say } from '~/shared/lib/announce';
import { asSentence, plainText } from '~/shared/lib/messages';
import { useMay } from '~/shared/lib/role';
import type { MenuItem } from '~/shared/ui/DataTable';
import { useOffline } from '~/shared/ui/RoleGate';
import type { RestoreSearch } from '~/search';
import { backupBlocked, protection } from '../model';
import { clustersQuery, enginesQuery } from '../queries';
import { ClusterDialogs, ClusterRestore, ClusterSchedules } from './lazyDialogs';

const icon = { size: 16, stroke: 1.75, 'aria-hidden': true };

type Open = {
  what: 'backup' | 'delete' | 'restore' | 'schedules' | 'start' | 'stop';
  cluster: Cluster;
};

/**
 * Returns the menu of a row in the cluster list, the dialog that the menu has opened, which the caller renders, and a function that backs
 * up several clusters.
 */
export function useClusterMenu(project: string): {
  menu: (c: Cluster) => MenuItem[];
  dialogs: ReactNode;
  backUpAll: (all: readonly Cluster[]) => void;
} {
  const [open, setOpen] = useState<Open>();
  const navigate = useNavigate();
  const client = useQueryClient();
  const owner = useMay('owner');
  const admin = useMay('admin');
  const operator = useMay('operator');
  const offline = useOffline();
  const { data: engines } = useQuery(enginesQuery(project));
  // An engine's backup note says what its backups lack. The menu opens the dialog that shows it, instead of starting the backup at once.
  const hasNote = (c: Cluster) => engines?.items.some((e) => e.name === c.engine && e.backup_note);
  const backUp = async (c: Cluster) => {
    const params = {
      path: { id: c.name },
      query: { project },
      header: { 'Idempotency-Key': newIdempotencyKey() },
    };
    try {
      trackOperation(
        client,
        project,
        (await readBody(
          api.POST('/api/v1/clusters/{id}/backups', { params, body: {} }),
        )) as Operation,
      );
    } catch (error) {
      const message =
        error instanceof Error ? asSentence(error.message) : 'The backup did not start.';
      notifications.show({
        title: `Could not back up ${c.name}`,
        message,
        color: 'danger',
        autoClose: false,
        role: 'alert',
      });
    }
  };
  // Several backups start without a dialog, so each note is shown beside them.
  const backUpAll = (all: readonly Cluster[]) => {
    for (const engine of engines?.items ?? []) {
      const names = all.filter((c) => c.engine === engine.name).map((c) => c.name);
      if (!engine.backup_note || names.length === 0) continue;
      const message = asSentence(plainText(engine.backup_note, engine.backup_note_actions));
      notifications.show({ title: `Backup of ${names.join(', ')}`, message, autoClose: false });
    }
    void Promise.all(all.map(backUp));
  };
  const copy = async (text: string) => {
    await navigator.clipboard.writeText(text).then(
      () => say('Copied'),
      () => say('The browser blocked access to the clipboard.'),
    );
  };
  const menu = (c: Cluster): MenuItem[] => {
    const engine = engines?.items.find((e) => e.name === c.engine);
    const items: (MenuItem | false)[] = [
      {
        label: 'Open',
        icon: <IconExternalLink {...icon} />,
        onClick: () =>
          void navigate({
            to: '/p/$project/clusters/$cluster',
            params: { project, cluster: c.name },
          }),
      },
      operator && {
        label: 'Back up now',
        icon: <IconDatabaseExport {...icon} />,
        blocked: offline ?? backupBlocked(c, engine),
        onClick: () => (hasNote(c) ? setOpen({ what: 'backup', cluster: c }) : void backUp(c)),
      },
      admin && {
        label: 'Schedule backups…',
        icon: <IconCalendarRepeat {...icon} />,
        onClick: () => setOpen({ what: 'schedules', cluster: c }),
      },
      operator && {
        label: 'Restore…',
        icon: <IconHistory {...icon} />,
        blocked: c.recoverability.to ? undefined : `${c.name} has no good backup.`,
        onClick: () => setOpen({ what: 'restore', cluster: c }),
      },
      !c.attached && {
        label: 'Copy read-write URL',
        icon: <IconCopy {...icon} />,
        onClick: () => void copy(c.endpoints.read_write.url),
      },
      operator &&
        !c.attached &&
        c.status === 'stopped' && {
          label: 'Start',
          icon: <IconPlayerPlay {...icon} />,
          divided: true,
          onClick: () => setOpen({ what: 'start', cluster: c }),
        },
      admin &&
        !c.attached &&
        c.status !== 'stopped' && {
          label: 'Stop…',
          icon: <IconPlayerStop {...icon} />,
          divided: true,
          blocked: protection(c),
          onClick: () => setOpen({ what: 'stop', cluster: c }),
        },
      owner && {
        label: 'Delete…',
        icon: <IconTrash {...icon} />,
        danger: true,
        blocked: protection(c),
        onClick: () => setOpen({ what: 'delete', cluster: c }),
      },
    ];
    return items.filter((i) => i !== false);
  };
  const dialogs = open ? (
    <RowDialog project={project} {...open} onClose={() => setOpen(undefined)} />
  ) : null;
  return { menu, dialogs, backUpAll };
}

function RowDialog({
  project,
  cluster: chosen,
  what,
  onClose,
}: Open & { project: string; onClose: () => void }) {
  const cluster = currentOf(chosen, useQuery(clustersQuery(project)).data?.items);
  const [asked, setAsked] = useState<RestoreSearch>({ restore: 'newest' });
  if (what === 'restore')
    return (
      <ClusterRestore
        project={project}
        cluster={cluster}
        asked={asked}
        onChange={setAsked}
        onClose={onClose}
      />
    );
  if (what === 'schedules')
    return <ClusterSchedules project={project} cluster={cluster.name} onClose={onClose} />;
  return <ClusterDialogs project={project} cluster={cluster} dialog={{ what }} onClose={onClose} />;
}
