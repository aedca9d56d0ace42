import { Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Operation } from '~/api/schema';
import { actorName } from '~/shared/lib/actor';
import { failureOf } from '~/shared/lib/failure';
import { Message } from '~/shared/ui/Message';
import { neededSteps, progress } from '~/shared/ui/OperationBar';
import { RoleGate } from '~/shared/ui/RoleGate';
import { Elapsed } from '~/shared/ui/Duration';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Sentence } from '~/shared/ui/Sentence';
import { StepList } from '~/shared/ui/StepList';
import { Time } from '~/shared/ui/Time';
import { operationRemediesQuery } from '../queries';
import { Choices } from './Choices';
import { Remedies } from './Remedies';

/** All of one operation: its steps, and what can be decided about it. */
export function OperationSteps({
  project,
  operation: o,
}: {
  project: string;
  operation: Operation;
}) {
  const failure = failureOf(o);
  return (
    <Stack gap="md">
      <Group gap="sm">
        <StatusBadge noun="operation" status={o.status} />
        <Text size="sm" c="dimmed">
          {progress(o) ? `${progress(o)}, ` : ''}
          <Elapsed from={o.created_at} to={o.finished_at} />, by {actorName(o.requested_by)},{' '}
          <Time at={o.created_at} />
        </Text>
      </Group>
      {failure ? (
        <Sentence tone="bad" banner>
          <Message {...failure} />
        </Sentence>
      ) : null}
      <StepList steps={neededSteps(o)} cluster={o.cluster} />
      <RoleGate needs="operator">
        <Choices project={project} operation={o} />
      </RoleGate>
      {o.cluster && (o.status === 'stuck' || o.status === 'failed') ? (
        <ClusterRemedies project={project} cluster={o.cluster} id={o.id} />
      ) : null}
      <Text size="xs" c="dimmed">
        Operation ID: <code>{o.id}</code>
      </Text>
    </Stack>
  );
}

/** Without the decisions about the operation itself, whose buttons stand above. */
function ClusterRemedies({
  project,
  cluster,
  id,
}: {
  project: string;
  cluster: string;
  id: string;
}) {
  const { data = [] } = useQuery(operationRemediesQuery(project, id));
  return (
    <Remedies project={project} cluster={cluster} remedies={data.filter((r) => r.target !== id)} />
  );
}
