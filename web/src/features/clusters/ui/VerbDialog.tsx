import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { Waiting } from '~/shared/ui/Skeletons';
import { useVerb, verbPlanQuery, type Verb } from '../queries';
import { PlanText } from '~/shared/ui/PlanText';

const words: Record<
  Exclude<Verb, 'restart'>,
  { title: string; action: string; says: (name: string) => string }
> = {
  start: {
    title: 'Start',
    action: 'Start cluster',
    says: (n) => `The nodes of ${n} will start, the primary first.`,
  },
  stop: {
    title: 'Stop',
    action: 'Stop cluster',
    says: (n) =>
      `${n} will be unavailable until you start it again. Open sessions will be closed. Data and backups are kept. No backups are made while the cluster is stopped.`,
  },
  rotate: {
    title: 'Rotate the password of',
    action: 'Rotate password',
    says: () => 'Open sessions stay connected. New connections need the new password.',
  },
  refresh: {
    title: 'Refresh',
    action: 'Refresh copy',
    says: (n) =>
      `The data of ${n} will be replaced by newer data of the original cluster, so changes made in ${n} will be lost. Its address and credentials stay, and its script runs again.`,
  },
  reindex: {
    title: 'Rebuild the indexes of',
    action: 'Rebuild indexes',
    says: (n) =>
      `The affected indexes of ${n} will be rebuilt with the current rules for sorting text.`,
  },
};

/** Confirms an action on a cluster that has no options, and shows the server's plan for it. */
export function VerbDialog({
  project,
  cluster,
  verb,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  verb: keyof typeof words;
  onClose: () => void;
}) {
  const { data, error, isPending, refetch } = useQuery(verbPlanQuery(project, cluster.name, verb));
  const act = useVerb(project, cluster.name);
  const [key] = useState(newIdempotencyKey);
  const { title, action, says } = words[verb];
  // `tag` is the ETag of the cluster that the plan was made for. The status 412 means that the cluster has changed, so the plan is
  // reloaded.
  const confirm = () =>
    act.mutate(
      { verb, key, tag: data?.tag },
      { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${title} ${cluster.name}`}
      action={action}
      typed={verb === 'refresh' ? cluster.name : undefined}
      danger={verb === 'refresh'}
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={confirm}
    >
      <p style={{ margin: 0 }}>{says(cluster.name)}</p>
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
