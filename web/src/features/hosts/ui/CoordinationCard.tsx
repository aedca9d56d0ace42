import { useState } from 'react';
import { Card, Group, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { secondsOf } from '~/shared/lib/amounts';
import { useDraft } from '~/shared/lib/draft';
import { useStanding } from '~/shared/lib/role';
import { AmountInput } from '~/shared/ui/AmountInput';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { coordinationTone, memberLook } from '../coordination';
import { coordinationQuery, useRebuildCoordination, useSetLease } from '../queries';
import classes from './Hosts.module.css';

/** Shows the state of the etcd cluster that failover between hosts needs. Administrators can rebuild it and change its lease. */
export function CoordinationCard({ project }: { project: string }) {
  const { data, error, refetch } = useQuery(coordinationQuery(project));
  const { administrator } = useStanding();
  const [asking, setAsking] = useState<'rebuild' | 'lease'>();
  if (error)
    return <ErrorCard error={error} things="the state of etcd" retry={() => void refetch()} />;
  if (!data) return null;
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Coordination (etcd)">
      <Stack gap="sm">
        <Group gap="sm">
          <h2 className={classes.title}>Coordination (etcd)</h2>
          {administrator && data.members.length > 0 ? (
            <ActButton variant="default" size="compact-md" onClick={() => setAsking('rebuild')}>
              Rebuild etcd…
            </ActButton>
          ) : null}
        </Group>
        <Sentence tone={coordinationTone(data)}>
          <Message text={data.sentence} actions={data.actions} />
        </Sentence>
        {data.members.map((m, n) => {
          const { tone, text } = memberLook(m);
          // Hosts that were removed all have the same name.
          return (
            <Sentence key={`${n} ${m.host}`} tone={tone}>
              Member on {m.host}: {text}
            </Sentence>
          );
        })}
        {data.members.length > 0 ? (
          <Group gap="sm">
            <Sentence tone="idle">
              Lease: a replica takes over when the host of a primary is silent for{' '}
              {data.lease_seconds} seconds.
            </Sentence>
            {administrator ? (
              <ActButton variant="default" size="compact-md" onClick={() => setAsking('lease')}>
                Change lease…
              </ActButton>
            ) : null}
          </Group>
        ) : null}
      </Stack>
      {asking === 'rebuild' ? (
        <RebuildDialog project={project} onClose={() => setAsking(undefined)} />
      ) : null}
      {asking === 'lease' ? (
        <LeaseDialog
          project={project}
          current={data.lease_seconds}
          onClose={() => setAsking(undefined)}
        />
      ) : null}
    </Card>
  );
}

function RebuildDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [key] = useState(newIdempotencyKey);
  const act = useRebuildCoordination(project);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Rebuild etcd"
      action="Rebuild etcd"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(key, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        Mainstay creates a new etcd on three hosts. All hosts must answer. Databases keep running
        and keep their data.
      </p>
      <Sentence tone="warn">
        No cluster fails over between hosts until the rebuild is done.
      </Sentence>
    </ConfirmDialog>
  );
}

function LeaseDialog({
  project,
  current,
  onClose,
}: {
  project: string;
  current?: number;
  onClose: () => void;
}) {
  const [seconds, setSeconds] = useDraft<number | string>('lease', current ?? '');
  const act = useSetLease(project);
  const fault = typeof seconds === 'number' ? undefined : 'Use a duration such as 10s.';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Change lease"
      action="Change lease"
      busy={act.isPending}
      error={act.error}
      blocked={fault}
      onConfirm={() => act.mutate(Number(seconds), { onSuccess: onClose })}
    >
      <AmountInput
        label="Lease in seconds"
        description="From 4.5 to 60. A longer lease tolerates longer stalls of a host, and makes every failover slower."
        read={secondsOf}
        error={fault ?? errorAt(act.error, 'lease_seconds')}
        value={seconds}
        onChange={setSeconds}
      />
      <Sentence tone="warn">
        All hosts must answer. Databases keep running; for a few seconds no cluster fails over
        between hosts.
      </Sentence>
    </ConfirmDialog>
  );
}
