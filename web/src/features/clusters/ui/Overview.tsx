import { lazy, Suspense } from 'react';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import { isSharded } from '~/shared/lib/nodes';
import { useTitle } from '~/shared/lib/title';
import { useMay } from '~/shared/lib/role';
import { clusterQuery } from '../queries';
import { ActivityCard } from '~/features/activity';
import { UsageCard } from '~/features/metrics';
import { CareCard } from './CareCard';
import { ConnectCard } from './ConnectCard';
import { NodesCard } from './NodesCard';
import { ProtectionCard } from './ProtectionCard';
import { RecoverabilityCard } from './RecoverabilityCard';
import { Section } from './Section';
import classes from './Overview.module.css';

const CopyCard = lazy(async () => ({ default: (await import('./CopyCard')).CopyCard }));
const ShardsCard = lazy(async () => ({ default: (await import('./ShardsCard')).ShardsCard }));

/** The first page of a cluster: cards for its recovery status, nodes, usage, endpoints, protection and recent activity. */
export function Overview() {
  const { project, cluster: name } = useParams({ from: '/shell/p/$project/clusters/$cluster' });
  const { data: cluster } = useQuery(clusterQuery(project, name));
  useTitle(cluster?.name ?? name, 'Overview');
  const admin = useMay('admin');
  if (!cluster) return null;
  const { host, port } = cluster.endpoints.read_write;
  const common = { project, cluster };
  if (cluster.status === 'deleted') {
    return (
      <div className={classes.grid}>
        <RecoverabilityCard {...common} />
      </div>
    );
  }
  return (
    <div className={classes.grid}>
      <Suspense>{isSharded(cluster) ? <ShardsCard cluster={cluster} /> : null}</Suspense>
      <div className={classes.column}>
        <Suspense>{cluster.copy ? <CopyCard {...common} copy={cluster.copy} /> : null}</Suspense>
        <RecoverabilityCard {...common} />
        {cluster.attached ? null : <NodesCard {...common} />}
        {cluster.attached || cluster.status === 'deleting' ? null : <UsageCard {...common} />}
        {admin ? <CareCard {...common} /> : null}
      </div>
      <div className={classes.column}>
        {cluster.attached ? (
          <Section title="Attached cluster" order={2}>
            Attached at {host.includes(':') ? `[${host}]` : host}:{port}. The cluster runs without
            Mainstay, which only backs it up.
          </Section>
        ) : (
          <>
            <ConnectCard {...common} />
            <ProtectionCard {...common} />
          </>
        )}
        {cluster.status === 'deleting' ? null : (
          <ActivityCard project={project} cluster={name} order={5} />
        )}
      </div>
    </div>
  );
}
