import { useState } from 'react';
import { TextInput } from '@mantine/core';
import { useDebouncedValue } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Backup, Cluster } from '~/api/schema';
import { clustersQuery } from '~/features/clusters';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { undeletePlanQuery, useUndelete } from '../queries';

/** Restores a deleted cluster. It needs a new name if its own is taken. */
export function UndeleteDialog({
  project,
  cluster,
  backups,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  backups: readonly Backup[];
  onClose: () => void;
}) {
  const { data: clusters } = useQuery(clustersQuery(project));
  const used = (name: string) =>
    clusters?.items.some((c) => c.name === name && c.id !== cluster.id) ?? false;
  const taken = used(cluster.name);
  const [name, setName] = useDraft(`undelete-${cluster.id}`, '');
  const wanted = name.trim();
  const fault = used(wanted) ? `${wanted} already exists in ${project}.` : undefined;
  const [as] = useDebouncedValue(wanted, 300);
  const { data, error, isFetching } = useQuery({
    ...undeletePlanQuery(project, cluster.id, as),
    enabled: clusters !== undefined && !used(as || cluster.name),
  });
  const act = useUndelete(project, cluster.id);
  const [key] = useState(newIdempotencyKey);
  const blocked =
    fault ??
    (taken && wanted === ''
      ? 'Choose another name.'
      : error
        ? error.message
        : data && as === wanted
          ? undefined
          : 'Checking what will change…');
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Restore the cluster ${cluster.name}`}
      action="Restore cluster"
      busy={act.isPending}
      error={act.error}
      blocked={blocked}
      focus="action"
      onConfirm={() => act.mutate({ key, as }, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        {cluster.name} will be recreated from its latest backup,{' '}
        <Time at={cluster.recoverability.to} />.{' '}
        {backups.length > 1 ? `All ${backups.length} backups are kept. ` : ''}Clients connect with
        the same credentials as before.
      </p>
      {taken ? (
        <p style={{ margin: 0 }}>Another cluster now uses the name {cluster.name}.</p>
      ) : null}
      <TextInput
        label={taken ? 'New name' : 'New name (optional)'}
        placeholder={taken ? `${cluster.name}-restored` : cluster.name}
        value={name}
        onChange={(e) => setName(e.currentTarget.value)}
        error={fault ?? errorAt(act.error ?? error, 'as', 'name')}
        autoComplete="off"
        spellCheck={false}
      />
      {isFetching && !data ? (
        <Waiting />
      ) : data ? (
        <PlanText plan={data} summary={false} />
      ) : (
        <ActError error={error} />
      )}
    </ConfirmDialog>
  );
}
