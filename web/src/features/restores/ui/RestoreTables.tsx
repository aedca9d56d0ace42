import { useState } from 'react';
import { Button } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { BrowseBackup } from '~/features/backups';
import { useHasKeys } from '~/features/clusters';
import { DialogFooter } from '~/shared/ui/DialogFooter';

interface Props {
  project: string;
  cluster: Cluster;
  /** Neither while the time that was typed cannot be restored. */
  backup?: string;
  until?: string;
  onClose: () => void;
}

/** In place of the plan: the tables are known only once the data has been opened. */
export function RestoreTables({ project, cluster, backup, until, onClose }: Props) {
  const [opened, setOpened] = useState(false);
  const hasKeys = useHasKeys(project, cluster);
  const when = until ? { until, from_cluster: cluster.name } : backup ? { backup } : undefined;
  return (
    <DialogFooter>
      <Button variant="default" onClick={onClose}>
        Cancel
      </Button>
      <Button disabled={!when} onClick={() => setOpened(true)}>
        {hasKeys ? 'Choose keys…' : 'Choose tables…'}
      </Button>
      {opened && when ? (
        <BrowseBackup
          project={project}
          backup={{ cluster: cluster.name, engine: cluster.engine, when }}
          onClose={onClose}
        />
      ) : null}
    </DialogFooter>
  );
}
