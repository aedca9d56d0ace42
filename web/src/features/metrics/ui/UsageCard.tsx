import { Anchor, Card, Group } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { clusterQuery, plansQuery } from '~/features/clusters';
import { useHosts } from '~/features/hosts';
import { Sparkline } from '~/shared/ui/Sparkline';
import { Unknown } from '~/shared/ui/Time';
import { limitOf } from '../limits';
import { toFull } from '../model';
import { useCurves } from '../queries';
import { usageOf } from '../usage';
import classes from './MetricsPage.module.css';

/** What the whole cluster used in the last hour, and of what. */
export function UsageCard({ project, cluster }: { project: string; cluster: string }) {
  const { data: curves } = useCurves(project, cluster, '1h');
  const first = useHosts(project).find((h) => h.first);
  const nodes = useQuery(clusterQuery(project, cluster)).data?.nodes;
  const plans = useQuery(plansQuery(project)).data?.items;
  // The first plan is the size of the first host: no limit for nodes elsewhere.
  const machine = nodes?.every((n) => n.host === first?.name) ? plans?.[0] : undefined;
  const connections = limitOf(nodes, 'connections');
  const full = toFull(curves?.nodes ?? []);
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Usage" style={{ '--order': 4 }}>
      <Group justify="space-between" gap="sm" mb="sm">
        <h2 className={classes.title}>
          Usage <span className={classes.dim}>in the last hour</span>
        </h2>
        <Anchor size="sm" renderRoot={(props) => <Link to="/p/$project/clusters/$cluster/metrics" params={{ project, cluster }} {...props} />}>
          Metrics
        </Anchor>
      </Group>
      <dl className={classes.usage}>
        {usageOf(curves ?? { step_seconds: 5, times: [], nodes: [] }, machine, connections).map((u) => (
          <div key={u.label}>
            <dt>{u.label}</dt>
            <dd>
              {u.now ?? <Unknown why="No measurement yet" />} {u.now && u.of ? <span className={classes.dim}>{u.of}</span> : null}
              {u.tone ? <span className={classes.limit} data-tone={u.tone}>{u.tone === 'bad' ? ', limit reached' : ', near the limit'}</span> : null}
              {u.label === 'Disk' && full ? <span className={classes.dim}>, {full}</span> : null}
              <Sparkline values={u.values} top={u.top} name={`${u.label} in the last hour${u.now ? `, now ${u.now}` : ''}`} />
            </dd>
          </div>
        ))}
      </dl>
    </Card>
  );
}
