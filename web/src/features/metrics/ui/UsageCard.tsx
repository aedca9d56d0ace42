import type { ReactNode } from 'react';
import { Anchor, Card, Group, Text } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import type { Cluster } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import { Sparkline } from '~/shared/ui/Sparkline';
import { Unknown } from '~/shared/ui/Time';
import { ownPlan } from '../capacity';
import { highest, toneOf, type NodeUsage, type Resource, type Usage } from '../usage';
import classes from './MetricsPage.module.css';
import { useUsage } from './useUsage';

/** How near the cluster is to the limits of its plan. */
export function UsageCard({
  project,
  cluster: { name, nodes },
}: {
  project: string;
  cluster: Cluster;
}) {
  const { usage, freeBytes, untilFull } = useUsage(project, name, nodes);
  const all = nodes.map(usage);
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="Usage"
      style={{ '--order': 4 }}
    >
      <Group justify="space-between" gap="sm">
        <h2 className={classes.title}>Usage</h2>
        <Anchor
          size="sm"
          renderRoot={(props) => (
            <Link
              to="/p/$project/clusters/$cluster/metrics"
              params={{ project, cluster: name }}
              {...props}
            />
          )}
        >
          Metrics
        </Anchor>
      </Group>
      <Text size="sm" c="dimmed" mb="sm">
        {nodes.length > 1 ? 'The busiest node' : 'The node'} is compared with its{' '}
        {nodes.some(ownPlan) ? 'plan' : 'host'}.
      </Text>
      <dl className={classes.usage}>
        <Gauge resource="CPU" nodes={all} />
        <Gauge resource="Memory" nodes={all} />
        <Gauge resource="Disk" nodes={all}>
          <Text size="sm" c="dimmed" mt={4}>
            {[freeBytes !== undefined && `${engineBytes(freeBytes)} free on the host`, untilFull]
              .filter(Boolean)
              .join(', ')}
          </Text>
        </Gauge>
        <Gauge resource="Connections" nodes={all} />
      </dl>
    </Card>
  );
}

/** Shows the use of one resource on the node that uses most of it, as a bar and as the trend of the last hour. */
function Gauge({
  resource,
  nodes,
  children,
}: {
  resource: Resource;
  nodes: readonly NodeUsage[];
  children?: ReactNode;
}) {
  const usage = highest(nodes, resource);
  const tone = toneOf(usage?.share);
  const history = usage?.history ?? [];
  // The trend is drawn once a tenth of the hour has values. A shorter line would be too small to read.
  const hasTrend = history.filter((value) => value !== null).length > history.length / 10;
  return (
    <div data-tone={tone}>
      <dt>{resource}</dt>
      <dd>
        <UsageText usage={usage} />
        {tone ? (
          <span className={classes.limit}>
            {tone === 'bad' ? ', limit reached' : ', near the limit'}
          </span>
        ) : null}
        <div className={classes.bar}>
          {usage?.share ? <div style={{ width: `${Math.min(usage.share, 1) * 100}%` }} /> : null}
        </div>
        {hasTrend ? (
          <Sparkline
            values={history}
            top={Math.max(1, ...history.map((value) => (value ?? 0) * 1.2))}
            name={`${resource} in the last hour`}
          />
        ) : null}
        {children}
      </dd>
    </div>
  );
}

/** "51 MB of 2 GB". */
export function UsageText({ usage }: { usage: Usage | undefined }) {
  if (!usage) return <Unknown why="No current measurement" />;
  return (
    <>
      <span className={classes.amount}>{usage.now}</span>{' '}
      <span className={classes.capacity}>{usage.of}</span>
    </>
  );
}
