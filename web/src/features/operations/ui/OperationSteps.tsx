import { Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Action, Operation } from '~/api/schema';
import { actorName } from '~/shared/lib/actor';
import { failureOf } from '~/shared/lib/failure';
import { HasControl } from '~/shared/ui/controlsInView';
import { Message } from '~/shared/ui/Message';
import { progress } from '~/shared/ui/OperationBar';
import { RoleGate } from '~/shared/ui/RoleGate';
import { Elapsed } from '~/shared/ui/Duration';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Sentence } from '~/shared/ui/Sentence';
import { StepList } from '~/shared/ui/StepList';
import { Time } from '~/shared/ui/Time';
import { operationRemediesQuery } from '../queries';
import { Choices } from './Choices';
import { Remedies } from './Remedies';

/** Shows an operation with its steps, and the buttons that cancel, retry or abandon it. */
export function OperationSteps({ project, operation }: { project: string; operation: Operation }) {
  const failure = failureOf(operation);
  const isAboutOperation = (action: Action) => action.target === operation.id;
  return (
    <HasControl value={isAboutOperation}>
      <Stack gap="md">
        <Group gap="sm">
          <StatusBadge noun="operation" status={operation.status} />
          <Text size="sm" c="dimmed">
            {progress(operation) ? `${progress(operation)}, ` : ''}
            <Elapsed from={operation.created_at} to={operation.finished_at} />, by{' '}
            {actorName(operation.requested_by)}, <Time at={operation.created_at} />
          </Text>
        </Group>
        {failure ? (
          <Sentence tone="bad" banner>
            <Message {...failure} />
          </Sentence>
        ) : null}
        <StepList steps={operation.steps} cluster={operation.cluster} />
        <RoleGate needs="operator">
          <Choices project={project} operation={operation} />
        </RoleGate>
        {operation.cluster && (operation.status === 'stuck' || operation.status === 'failed') ? (
          <ClusterRemedies project={project} cluster={operation.cluster} id={operation.id} />
        ) : null}
        <Text size="xs" c="dimmed">
          Operation ID: <code>{operation.id}</code>
        </Text>
      </Stack>
    </HasControl>
  );
}

/** Shows the cluster's remedies, except those for the operation itself, whose buttons are above. */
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
    <Remedies
      project={project}
      cluster={cluster}
      remedies={data.filter((remedy) => remedy.target !== id)}
    />
  );
}
