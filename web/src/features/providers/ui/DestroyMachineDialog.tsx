import { useQuery } from '@tanstack/react-query';
import type { Machine } from '~/api/schema';
import { OperationDialog } from '~/features/operations/ui/OperationDialog';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { destroyPlanQuery, useDestroyMachine, useReloadProviders } from '../queries';

export function DestroyMachineDialog({
  project,
  machine: m,
  onClose,
}: {
  project: string;
  machine: Machine;
  onClose: () => void;
}) {
  const act = useDestroyMachine(project, m);
  const reload = useReloadProviders();
  const { data, error } = useQuery({
    ...destroyPlanQuery(project, m.id),
    enabled: !act.isPending && !act.isSuccess,
  });
  if (act.data)
    return (
      <OperationDialog project={project} operation={act.data} onEnd={reload} onClose={onClose} />
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Destroy ${m.name}`}
      action="Destroy machine"
      typed={m.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() => act.mutate()}
    >
      {error ? <ActError error={error} /> : data ? <PlanText plan={data} /> : <Waiting />}
    </ConfirmDialog>
  );
}
