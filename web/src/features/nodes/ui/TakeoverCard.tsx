import { Card, Stack } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { HostFailoverLine } from '~/features/clusters';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';

/** Which nodes could take over now, and why the others could not. The server names none where the engine fails over by itself. */
export function TakeoverCard({ cluster }: { cluster: Cluster }) {
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="Failover between hosts"
    >
      <Stack gap="xs">
        <HostFailoverLine cluster={cluster} />
        {cluster.host_failover?.nodes.map((n) => (
          <Sentence key={n.name} tone={n.can_take_over ? 'good' : 'warn'}>
            <Message
              text={`Node ${n.name} ${n.can_take_over ? 'can' : 'cannot'} take over: ${n.reason}`}
              actions={n.reason_actions}
            />
          </Sentence>
        ))}
      </Stack>
    </Card>
  );
}
