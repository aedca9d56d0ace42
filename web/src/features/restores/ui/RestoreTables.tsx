import { useState } from 'react';
import { Button } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { BrowseBackup } from '~/features/backups';
import { useHasKeys } from '~/features/clusters';
import { DialogFooter } from '~/shared/ui/DialogFooter';

interface Props {
  project: string;
  cluster: Cluster;
  /** The source is the backup with this ID, or the point in time `until`. Both are missing while the typed time cannot be restored. */
  backup?: string;
  until?: string;
  onClose: () => void;
}

/**
 * The footer of the restore dialog for single tables or keys. It opens the backup browser instead of confirming a restore plan, because
 * the tables are known only once the backup has been opened.
 */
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
