import { useEffect, useRef } from 'react';
import { useMediaQuery } from '@mantine/hooks';
import { Link, useLocation } from '@tanstack/react-router';
import type { Cluster, EngineEntry } from '~/api/schema';
import { isSharded } from '~/shared/lib/nodes';
import classes from './ClusterTabs.module.css';
import { useEngine } from './useEngine';

export interface Tab {
  label: string;
  to: string;
  count?: number;
  /** What the engine must offer. */
  needs?: EngineEntry['capabilities'][number];
  /** The first of some related tabs. */
  leads?: true;
}

/** What a deleted cluster still has. */
const LEFT = ['Overview', 'Backups', 'Restores', 'Audit'];

/** What an attached cluster has. */
const ATTACHED = ['Overview', 'Backups', 'Audit'];

/** The tabs there are; one whose API is missing is not drawn. */
export function useTabs(project: string, c: Cluster): Tab[] {
  const base = `/p/${encodeURIComponent(project)}/clusters/${encodeURIComponent(c.status === 'deleted' ? c.id : c.name)}`;
  const all: Tab[] = [
    { label: 'Overview', to: base },
    { label: 'Nodes', to: `${base}/nodes`, count: c.nodes.length },
    { label: 'Backups', to: `${base}/backups` },
    { label: 'Restores', to: `${base}/restores` },
    { label: 'Metrics', to: `${base}/metrics`, leads: true },
    { label: 'Activity', to: `${base}/activity`, needs: 'workload' },
    { label: 'Logs', to: `${base}/logs` },
    { label: 'Data', to: `${base}/data`, needs: 'browse', leads: true },
    { label: 'Terminal', to: `${base}/terminal`, needs: 'terminal' },
    { label: 'Users', to: `${base}/users`, needs: 'users', leads: true },
    { label: 'Access', to: `${base}/access` },
    { label: 'Settings', to: `${base}/settings` },
    { label: 'Audit', to: `${base}/audit` },
  ];
  const capabilities = useEngine(project, c)?.capabilities.filter((can) => can !== 'browse' || !isSharded(c));
  if (c.attached) return all.filter((tab) => ATTACHED.includes(tab.label));
  return all.filter((tab) => (c.status === 'deleted' ? LEFT.includes(tab.label) : !tab.needs || (capabilities?.includes(tab.needs) ?? true)));
}

export function ClusterTabs({ project, cluster }: { project: string; cluster: Cluster }) {
  const tabs = useTabs(project, cluster);
  const place = useRef<HTMLElement>(null);
  const { pathname } = useLocation();
  // On a phone the row is longer than the screen: the page that is looked at is in it.
  const isNarrow = useMediaQuery('(max-width: 48em)');
  useEffect(() => {
    place.current?.querySelector('[aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'center' });
  }, [pathname, isNarrow]);
  return (
    <nav ref={place} aria-label={`Pages of ${cluster.name}`} className={classes.tabs}>
      {tabs.map((tab) => (
        <Link key={tab.label} to={tab.to} className={classes.tab} data-leads={tab.leads} activeOptions={{ exact: true, includeSearch: false }} activeProps={{ 'aria-current': 'page' }}>
          {tab.label}
          {tab.count === undefined ? null : <span className={classes.count}>{tab.count}</span>}
        </Link>
      ))}
    </nav>
  );
}
