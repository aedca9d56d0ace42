import type { ReactNode } from 'react';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import type { Cluster, EngineEntry } from '~/api/schema';
import { isSharded } from '~/shared/lib/nodes';
import { useTitle } from '~/shared/lib/title';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { clusterQuery, enginesQuery } from '../queries';

type Capability = EngineEntry['capabilities'][number];

export interface TabProps {
  project: string;
  cluster: Cluster;
  has: (capability: Capability) => boolean;
}

interface Props {
  title: string;
  /** What the engine must offer. The page asks the database itself, so the cluster must also run. */
  needs?: Capability;
  page: (props: TabProps) => ReactNode;
}

/** A tab whose content depends on the capabilities of the cluster's engine. */
export function EngineTab({ title, needs, page: Page }: Props) {
  const { project, cluster: name } = useParams({ from: '/shell/p/$project/clusters/$cluster' });
  const { data: cluster } = useQuery(clusterQuery(project, name));
  const engines = useQuery(enginesQuery(project));
  useTitle(name, title);
  if (!cluster) return null;
  return (
    <Loaded query={engines} things="the engines">
      {({ items }) => {
        const engine = items.find((e) => e.name === cluster.engine);
        const has = (capability: Capability) => engine?.capabilities.includes(capability) ?? false;
        if (needs && !has(needs))
          return (
            <EmptyState>
              This page is not available for {engine?.title ?? cluster.engine}.
            </EmptyState>
          );
        if (needs === 'browse' && isSharded(cluster))
          return (
            <EmptyState>
              The keys of a sharded cluster cannot be listed here. Use the terminal or a cluster
              client.
            </EmptyState>
          );
        if (
          cluster.status === 'deleted' ||
          (needs && ['creating', 'stopped'].includes(cluster.status))
        ) {
          return <EmptyState>This page is available while {cluster.name} is running.</EmptyState>;
        }
        return <Page key={cluster.id} project={project} cluster={cluster} has={has} />;
      }}
    </Loaded>
  );
}
