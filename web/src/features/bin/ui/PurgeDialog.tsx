import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { purgePlanQuery, usePurge } from '../queries';

/** After this nothing can restore the cluster. */
export function PurgeDialog({
  project,
  cluster,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}) {
  const { data, error, isPending, refetch } = useQuery(purgePlanQuery(project, cluster.id));
  const act = usePurge(project, cluster);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Delete ${cluster.name} permanently`}
      action="Delete permanently"
      typed={cluster.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(
          { tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      <Sentence tone="bad" banner>
        This cannot be undone. All backups of {cluster.name} will be deleted.
        {cluster.recoverability.to ? (
          <>
            {' '}
            The latest good backup is from <Time at={cluster.recoverability.to} />.
          </>
        ) : null}
      </Sentence>
      {isPending ? (
        <Waiting />
      ) : data ? (
        <PlanText plan={data.plan} summary={false} />
      ) : (
        <ActError error={error} />
      )}
    </ConfirmDialog>
  );
}
