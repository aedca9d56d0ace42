import { Card, Stack } from '@mantine/core';
import type { HostFailover } from '~/api/schema';
import { HostFailoverLine } from '~/features/clusters';
import { asSentence } from '~/shared/lib/localTimes';
import { Sentence } from '~/shared/ui/Sentence';

/** Which nodes could take over now, and why the others could not. */
export function TakeoverCard({ failover }: { failover: HostFailover }) {
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Failover between hosts">
      <Stack gap="xs">
        <HostFailoverLine failover={failover} />
        {failover.nodes.map((n) => (
          <Sentence key={n.name} tone={n.can_take_over ? 'good' : 'warn'}>
            {asSentence(`Node ${n.name} ${n.can_take_over ? 'can' : 'cannot'} take over: ${n.reason}`)}
          </Sentence>
        ))}
      </Stack>
    </Card>
  );
}
