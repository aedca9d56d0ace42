import { Card, Radio, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, Replication } from '~/api/schema';
import { enginesQuery, useEngineTitle, usePatchCluster } from '~/features/clusters';
import { useDraft } from '~/shared/lib/draft';
import { hasOwnFailover } from '~/shared/lib/nodes';
import { useMay } from '~/shared/lib/role';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { replicationModes } from '../replication';
import classes from './SettingsPage.module.css';

/**
 * The card for changing a cluster's replication mode. It is shown only if Mainstay has several hosts. The choice is saved with a button,
 * because the arrow keys select each radio button that they pass.
 */
export function ReplicationCard({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const engineTitle = useEngineTitle();
  const engine = useQuery(enginesQuery(project)).data?.items.find((e) => e.name === c.engine);
  const patch = usePatchCluster(project, c.name);
  const admin = useMay('admin');
  const [draft, setDraft] = useDraft<Replication | undefined>(
    `replication-${c.host_failover?.replication}`,
    undefined,
  );
  if (!c.host_failover || !engine || hasOwnFailover(c)) return null;
  const { replication: saved, replication_in_force: inForce, ready } = c.host_failover;
  const chosen = draft ?? saved;
  const modes = replicationModes(engine.capabilities);
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Replication">
      <Stack gap="sm" align="flex-start">
        <h2 className={classes.title}>Replication</h2>
        <Radio.Group
          label="Replication mode"
          description="Sync and strict need a replica on another host."
          value={chosen}
          onChange={(mode) => setDraft(mode as Replication)}
        >
          <Stack gap="xs" mt="xs">
            {modes.map((m) => (
              <Radio key={m.value} {...m} disabled={!admin || patch.isPending} />
            ))}
          </Stack>
        </Radio.Group>
        {modes.some((mode) => mode.value === saved) ? null : (
          <Sentence tone="unknown">The current mode is {saved}.</Sentence>
        )}
        {saved !== 'async' && inForce === 'async' ? (
          <Sentence tone="warn">Writes do not wait for a replica right now.</Sentence>
        ) : null}
        {!ready && chosen !== 'async' ? (
          <Sentence tone="warn">
            Failover between hosts is not ready. The Nodes tab shows why.
          </Sentence>
        ) : null}
        <ActError error={patch.error} />
        {modes.length > 1 ? (
          <ActButton
            needs="admin"
            blocked={chosen === saved && 'Choose another mode first.'}
            loading={patch.isPending}
            onClick={() =>
              patch.mutate({ replication: chosen }, { onSuccess: () => setDraft(undefined) })
            }
          >
            Change mode
          </ActButton>
        ) : (
          <Text size="sm" c="dimmed">
            Sync and strict are not available for {engineTitle(c.engine)}.
          </Text>
        )}
      </Stack>
    </Card>
  );
}
