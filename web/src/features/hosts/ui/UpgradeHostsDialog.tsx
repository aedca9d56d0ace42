import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { OperationDialog } from '~/features/operations/ui/OperationDialog';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { upgradePlanQuery, useUpgradeHosts } from '../setup';

export function UpgradeHostsDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [key] = useState(newIdempotencyKey);
  const act = useUpgradeHosts(project);
  const { data, error } = useQuery({
    ...upgradePlanQuery(project),
    enabled: !act.isPending && !act.isSuccess,
  });
  if (act.data) return <OperationDialog project={project} operation={act.data} onClose={onClose} />;
  const nothing = data?.steps.length === 0;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Upgrade hosts"
      action={nothing ? 'Close' : 'Upgrade hosts'}
      result={nothing}
      busy={act.isPending}
      error={act.error}
      blocked={data ? undefined : (error?.message ?? 'Checking what will change…')}
      onConfirm={nothing ? onClose : () => act.mutate(key)}
    >
      <p style={{ margin: 0 }}>Hosts with an SSH login get the first host’s version of Mainstay.</p>
      {data ? <PlanText plan={data} /> : error ? <ActError error={error} /> : <Waiting />}
    </ConfirmDialog>
  );
}
