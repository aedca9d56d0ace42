import { useState } from 'react';
import { Card, Group, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newKey } from '~/api/client';
import { asSentence } from '~/shared/lib/localTimes';
import { useStanding } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { coordinationTone, memberLook } from '../coordination';
import { coordinationQuery, useRebuildCoordination } from '../queries';
import classes from './Hosts.module.css';

/** The etcd that failover between hosts needs. */
export function CoordinationCard({ project }: { project: string }) {
  const { data, error, refetch } = useQuery(coordinationQuery(project));
  const { administrator } = useStanding();
  const [asking, setAsking] = useState(false);
  if (error) return <ErrorCard error={error} things="the state of etcd" retry={() => void refetch()} />;
  if (!data) return null;
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Coordination (etcd)">
      <Stack gap="sm">
        <Group gap="sm">
          <h2 className={classes.title}>Coordination (etcd)</h2>
          {administrator && data.members.length > 0 ? (
            <ActButton variant="default" size="compact-md" onClick={() => setAsking(true)}>
              Rebuild etcd…
            </ActButton>
          ) : null}
        </Group>
        <Sentence tone={coordinationTone(data)}>{asSentence(data.sentence)}</Sentence>
        {data.members.map((m, n) => {
          const { tone, text } = memberLook(m);
          // Hosts that were removed all have the same name.
          return (
            <Sentence key={`${n} ${m.host}`} tone={tone}>
              Member on {m.host}: {text}
            </Sentence>
          );
        })}
      </Stack>
      {asking ? <RebuildDialog project={project} onClose={() => setAsking(false)} /> : null}
    </Card>
  );
}

function RebuildDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [key] = useState(newKey);
  const act = useRebuildCoordination(project);
  return (
    <ConfirmDialog opened onClose={onClose} title="Rebuild etcd" action="Rebuild etcd" busy={act.isPending} error={act.error} onConfirm={() => act.mutate(key, { onSuccess: onClose })}>
      <p style={{ margin: 0 }}>Mainstay creates a new etcd on three hosts. All hosts must answer. Databases keep running and keep their data.</p>
      <Sentence tone="warn">No cluster fails over between hosts until the rebuild is done.</Sentence>
    </ConfirmDialog>
  );
}
