import { useEffect, useRef, useState } from 'react';
import { Group, Stack, Switch, Text, TextInput } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, Node } from '~/api/schema';
import { placeText, useHosts } from '~/features/hosts';
import { logQuery } from '~/features/logs';
import { nodeMetricsQuery } from '~/features/metrics';
import { engineBytes } from '~/shared/lib/bytes';
import { nodeLook, roleText } from '~/shared/lib/nodes';
import { CopyButton, CopyField } from '~/shared/ui/CopyField';
import { Drawer } from '~/shared/ui/Drawer';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { Facts } from '~/shared/ui/Facts';
import { Lag } from '~/shared/ui/Lag';
import { LinkButton } from '~/shared/ui/LinkButton';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Time, Unknown } from '~/shared/ui/Time';
import { planName } from '../model';
import classes from './NodeDrawer.module.css';

/** The drawer with the details and the recent log of the node `name`. It is closed if there is no name. */
export function NodeDrawer({
  project,
  cluster,
  name,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  name?: string;
  onClose: () => void;
}) {
  const node = cluster.nodes.find((n) => n.name === name);
  return (
    <Drawer opened={name !== undefined} onClose={onClose} title={name ?? ''} wide>
      {node ? (
        <NodeDetails project={project} cluster={cluster} node={node} />
      ) : (
        <Sentence tone="warn">
          There is no node named {name} in {cluster.name}.
        </Sentence>
      )}
    </Drawer>
  );
}

function NodeDetails({
  project,
  cluster,
  node: n,
}: {
  project: string;
  cluster: Cluster;
  node: Node;
}) {
  const { data: metrics } = useQuery(nodeMetricsQuery(project, cluster.name, n.name));
  const hosts = useHosts(project);
  const none = 'No measurement yet';
  const size = (value?: number) =>
    value === undefined ? <Unknown why={none} /> : engineBytes(value);
  return (
    <Stack gap="lg">
      {n.status_reason ? (
        <Sentence tone="warn" banner>
          <Message text={n.status_reason} actions={n.status_reason_actions} />
        </Sentence>
      ) : null}
      <Facts
        facts={[
          [
            'Status',
            <StatusBadge
              key="s"
              noun="node"
              status={n.status}
              look={nodeLook(n)}
              observedAt={n.observed_at}
            />,
          ],
          ['Role', roleText(cluster, n)],
          ['Lag', <Lag key="l" node={n} />],
          ['Host', placeText(hosts, n.host)],
          ['Plan', planName(n)],
          ['Memory', size(metrics?.memory_bytes)],
          ['Disk', size(metrics?.data_bytes)],
          ['Free on the host', size(metrics?.disk_free_bytes)],
          ['Connections', metrics?.connections ?? n.connections ?? <Unknown key="c" why={none} />],
          [
            'Log position',
            n.position ? <code key="p">{n.position}</code> : <Unknown key="p" why="Not reported" />,
          ],
          ['Last contact', <Time key="h" at={n.observed_at} as="age" />],
          ['Created', <Time key="a" at={n.created_at} />],
        ]}
      />
      <div>
        <Text size="sm" c="dimmed">
          Address of this node
        </Text>
        <CopyField value={`${n.address}:${n.port}`} what="the node's own address" />
      </div>
      <Logs project={project} cluster={cluster.name} node={n.name} />
    </Stack>
  );
}

/** The last 300 log entries of a node. The search filters only these, in the browser. */
function Logs({ project, cluster, node }: { project: string; cluster: string; node: string }) {
  const [follow, setFollow] = useState(true);
  const small = useMediaQuery('(max-width: 767px)', false, { getInitialValueInEffect: false });
  const [wrap, setWrap] = useState(small);
  const [text, setText] = useState('');
  const query = useQuery(logQuery({ project, cluster, node }, {}, 300, follow));
  const logElement = useRef<HTMLPreElement>(null);
  const allLines = query.data?.entries.map((entry) => entry.text) ?? [];
  const lines = text
    ? allLines.filter((l) => l.toLowerCase().includes(text.toLowerCase()))
    : allLines;
  useEffect(() => {
    if (follow) logElement.current?.scrollTo({ top: logElement.current.scrollHeight });
  }, [follow, query.data]);
  return (
    <section aria-label={`Log of ${node}`}>
      <Group gap="sm" mb="sm">
        <h3 className={classes.head}>Log</h3>
        <TextInput
          size="xs"
          aria-label="Search the log"
          placeholder="Search"
          value={text}
          onChange={(e) => setText(e.currentTarget.value)}
        />
        <Switch
          size="xs"
          label="Follow"
          checked={follow}
          onChange={(e) => setFollow(e.currentTarget.checked)}
        />
        <Switch
          size="xs"
          label="Wrap"
          checked={wrap}
          onChange={(e) => setWrap(e.currentTarget.checked)}
        />
        <CopyButton value={lines.join('\n')} what="the log" />
      </Group>
      {query.isPending ? (
        <Waiting />
      ) : query.isError && !query.data ? (
        <ErrorCard error={query.error} things="the log" retry={() => void query.refetch()} />
      ) : (
        <pre
          ref={logElement}
          className={classes.log}
          data-wrap={wrap || undefined}
          tabIndex={0}
          aria-label={`Log lines of ${node}`}
        >
          {lines.length > 0 ? lines.join('\n') : text ? 'No matching lines.' : 'The log is empty.'}
        </pre>
      )}
      <LinkButton
        mt="sm"
        size="xs"
        to={`/p/${encodeURIComponent(project)}/clusters/${encodeURIComponent(cluster)}/logs`}
        search={{ node }}
      >
        Search the whole log
      </LinkButton>
    </section>
  );
}
