import { useState } from 'react';
import { MultiSelect } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster } from '~/api/schema';
import { NoOffsiteWarning, storageNamesQuery } from '~/features/clusters';
import { useEditDraft } from '~/shared/lib/draft';
import { sameStorages } from '~/shared/lib/storageList';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActButton } from '~/shared/ui/RoleGate';
import { useSetStorages } from '../queries';
import { Row } from './Row';

interface Props {
  project: string;
  cluster: Cluster;
}

/** Where backups and the WAL archive go unless they name other storages. */
export function StoragesRow({ project, cluster }: Props) {
  const [open, setOpen] = useState(false);
  const action = (
    <ActButton needs="admin" variant="default" size="compact-sm" onClick={() => setOpen(true)}>
      Change storages…
    </ActButton>
  );
  return (
    <Row label="Storages" action={action}>
      Backups go to {cluster.storages?.join(' and ')} by default.
      {open ? (
        <StoragesDialog project={project} cluster={cluster} onClose={() => setOpen(false)} />
      ) : null}
    </Row>
  );
}

function StoragesDialog({ project, cluster, onClose }: Props & { onClose: () => void }) {
  const current = cluster.storages ?? [];
  const [chosen, setChosen] = useEditDraft('backup-storages', current);
  const { data: all } = useQuery(storageNamesQuery(project));
  const act = useSetStorages(project, cluster.name);
  const fault = chosen.length === 0 ? 'Choose at least one storage.' : undefined;
  const blocked = fault ?? (sameStorages(chosen, current) ? 'No changes to apply.' : undefined);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Storages of ${cluster.name}`}
      action="Save storages"
      busy={act.isPending}
      error={act.error}
      blocked={blocked}
      onConfirm={() => act.mutate(chosen, { onSuccess: onClose })}
    >
      <MultiSelect
        label="Storages"
        description="Used by backups and PITR unless they name other storages"
        data={all ?? current}
        value={chosen}
        onChange={setChosen}
        error={fault}
      />
      <NoOffsiteWarning project={project} chosen={chosen} />
      <p style={{ margin: 0 }}>
        Schedules and PITR that use exactly {current.join(' and ')} follow this change. Existing
        backups stay where they are.
      </p>
    </ConfirmDialog>
  );
}
