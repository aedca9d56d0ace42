import { useState } from 'react';
import { Checkbox } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { useHosts } from '~/features/hosts';
import { useStanding } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { count } from '~/shared/lib/bytes';
import { Time } from '~/shared/ui/Time';
import { DELETES_BACKUPS, deletionOf } from '../deletion';
import { clusterBackupsQuery, deletePlanQuery, useDeleteCluster } from '../queries';
import { isKept, protection } from '../model';
import { PlanText } from '~/shared/ui/PlanText';

/** Deletes a cluster. It shows the server's plan and what is lost, and the user confirms by typing the name. */
export function DeleteDialog({
  project,
  cluster,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}) {
  const [skipFinal, setSkipFinal] = useState(false);
  const [deleteBackups, setDeleteBackups] = useState(false);
  const [destroy, setDestroy] = useState(false);
  const { administrator } = useStanding();
  const hasMachines = useHosts(project).some(
    (h) => h.machine && cluster.nodes.some((n) => n.host === h.name),
  );
  const options = { ...deletionOf({ skipFinal, deleteBackups }), ...(destroy ? { destroy } : {}) };
  const { data, error, isPending, refetch } = useQuery(
    deletePlanQuery(project, cluster.name, options),
  );
  const act = useDeleteCluster(project, cluster.name);
  const protectedReason = protection(cluster);
  // 412 means that the cluster changed after the plan was made, so the plan is loaded again.
  const confirm = () =>
    act.mutate(
      { ...options, confirm: cluster.name, tag: data?.tag },
      { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Delete ${cluster.name}`}
      action={deleteBackups ? 'Delete cluster and backups' : 'Delete cluster'}
      typed={cluster.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={
        protectedReason ?? (error ? error.message : data ? undefined : 'Checking what will change…')
      }
      onConfirm={confirm}
    >
      {protectedReason ? (
        <Sentence tone="warn">{protectedReason}</Sentence>
      ) : (
        <>
          {cluster.attached ? (
            <p style={{ margin: 0 }}>
              Mainstay only stops backing up {cluster.name}. The cluster keeps running and keeps its
              data.
            </p>
          ) : null}
          {isPending ? (
            <Waiting />
          ) : data ? (
            <PlanText plan={data.plan} />
          ) : (
            <ActError error={error} />
          )}
          <Lost
            project={project}
            cluster={cluster}
            skipFinal={skipFinal}
            deleteBackups={deleteBackups}
          />
          {skipFinal || data ? null : (
            <p style={{ margin: 0 }}>If the final backup fails, nothing is deleted.</p>
          )}
          <Checkbox
            label="Skip the final backup"
            checked={skipFinal}
            onChange={(event) => setSkipFinal(event.currentTarget.checked)}
          />
          {DELETES_BACKUPS ? (
            <Checkbox
              label="Delete the earlier backups"
              checked={deleteBackups}
              onChange={(event) => setDeleteBackups(event.currentTarget.checked)}
            />
          ) : null}
          {administrator && hasMachines ? (
            <Checkbox
              label="Also destroy the machines"
              description="Rented machines that hold nothing else are destroyed with their disks, and you stop paying for them. This cannot be undone."
              checked={destroy}
              onChange={(event) => setDestroy(event.currentTarget.checked)}
            />
          ) : null}
        </>
      )}
    </ConfirmDialog>
  );
}

/**
 * Warns of the data and the backups that are lost by skipping the final backup or deleting the earlier ones. The worst case is tested
 * first.
 */
function Lost({
  project,
  cluster,
  skipFinal,
  deleteBackups,
}: {
  project: string;
  cluster: Cluster;
  skipFinal: boolean;
  deleteBackups: boolean;
}) {
  const { data: backups } = useQuery(clusterBackupsQuery(project, cluster.name));
  const kept = backups?.items.filter(isKept) ?? [];
  const storages = new Set(
    kept.flatMap((b) => b.copies.filter((c) => c.status !== 'expired').map((c) => c.storage)),
  ).size;
  const backupsText = `${backups?.next ? 'more than ' : ''}${count(kept.length, 'backup')} on ${count(storages, 'storage')}`;
  const newest = cluster.recoverability.to;
  if (skipFinal && cluster.attached) {
    return deleteBackups && kept.length > 0 ? (
      <Sentence tone="bad" banner>
        This cannot be undone. No backup of {cluster.name} remains: {backupsText}{' '}
        {kept.length === 1 ? 'is' : 'are'} deleted.
      </Sentence>
    ) : null;
  }
  if (skipFinal && (deleteBackups || !newest)) {
    return (
      <Sentence tone="bad" banner>
        This cannot be undone. All data of {cluster.name}
        {kept.length > 0 ? ` and its ${backupsText}` : ''} {kept.length > 0 ? 'are' : 'is'} deleted.
      </Sentence>
    );
  }
  if (skipFinal) {
    return (
      <Sentence tone="warn" banner>
        Without a final backup, data written after <Time at={newest} /> is lost.
      </Sentence>
    );
  }
  if (deleteBackups && kept.length > 0) {
    return (
      <Sentence tone="warn" banner>
        Only the final backup remains. {backupsText.charAt(0).toUpperCase() + backupsText.slice(1)}{' '}
        {kept.length === 1 ? 'is' : 'are'} deleted.
      </Sentence>
    );
  }
  return null;
}
