import { useState } from 'react';
import { Card, Group, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { HighAvailability } from '~/api/schema';
import { useStanding } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { highAvailabilityQuery, useSetHighAvailability } from '../queries';
import classes from './Hosts.module.css';

/** Shows whether the control plane survives the loss of a host. Administrators can turn that on and off. */
export function HighAvailabilityCard({ project }: { project: string }) {
  const { data, error, refetch } = useQuery(highAvailabilityQuery(project));
  const { administrator } = useStanding();
  const [asking, setAsking] = useState<'on' | 'off'>();
  const [warning, setWarning] = useState<string>();
  if (error)
    return (
      <ErrorCard
        error={error}
        things="the state of the control plane"
        retry={() => void refetch()}
      />
    );
  if (!data) return null;
  const offered = offeredChange(data);
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="High availability">
      <Stack gap="sm">
        <Group gap="sm">
          <h2 className={classes.title}>High availability</h2>
          {administrator && offered ? (
            <ActButton variant="default" size="compact-md" onClick={() => setAsking(offered)}>
              Turn {offered}…
            </ActButton>
          ) : null}
        </Group>
        <Sentence tone={data.ready ? 'good' : data.state === 'on' ? 'warn' : 'idle'}>
          <Message text={data.sentence} actions={data.actions} />
        </Sentence>
        {data.failure ? (
          <Sentence tone="bad">
            <Message text={data.failure} />
          </Sentence>
        ) : null}
        {warning ? (
          <Sentence tone="warn">
            <Message text={warning} />
          </Sentence>
        ) : null}
        {data.hosts.map((host) => (
          <Sentence key={host.host} tone={host.problem ? 'warn' : 'good'}>
            Host {host.host}:{' '}
            {host.problem ?? (host.leads ? 'runs the control plane' : 'can take over')}
          </Sentence>
        ))}
        {data.version ? (
          <Sentence tone="idle">
            Mainstay’s own database runs PostgreSQL {data.version}.
            {data.maintenance_window
              ? ` It is patched ${data.maintenance_window.window} (${data.maintenance_window.time_zone}).`
              : null}
          </Sentence>
        ) : null}
      </Stack>
      {asking ? (
        <ChangeDialog
          project={project}
          enabled={asking === 'on'}
          onWarning={setWarning}
          onClose={() => setAsking(undefined)}
        />
      ) : null}
    </Card>
  );
}

function offeredChange({ state }: HighAvailability): 'on' | 'off' | undefined {
  if (state === 'off') return 'on';
  return state === 'on' || state === 'turning_on' ? 'off' : undefined;
}

interface ChangeProps {
  project: string;
  enabled: boolean;
  onWarning: (warning?: string) => void;
  onClose: () => void;
}

function ChangeDialog({ project, enabled, onWarning, onClose }: ChangeProps) {
  const act = useSetHighAvailability(project);
  const action = enabled ? 'Turn on' : 'Turn off';
  const onSuccess = ({ warning }: { warning?: string }) => {
    onWarning(warning);
    onClose();
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${action} high availability`}
      action={action}
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(enabled, { onSuccess })}
    >
      <p style={{ margin: 0 }}>
        {enabled
          ? 'Mainstay moves its own database to a PostgreSQL cluster on three hosts. If one of them is lost, another one continues the dashboard, backups and alerts.'
          : 'Mainstay moves its own database back to a file, on the host on which high availability was turned on. Open the dashboard there afterwards.'}{' '}
        Databases keep running. The dashboard pauses for some seconds.
      </p>
      {enabled ? (
        <Sentence tone="warn">These hosts get the keys to all secrets and backups.</Sentence>
      ) : null}
    </ConfirmDialog>
  );
}
