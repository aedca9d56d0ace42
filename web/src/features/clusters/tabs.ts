import type { Cluster, EngineEntry } from '~/api/schema';
import { isSharded } from '~/shared/lib/nodes';

type Capability = EngineEntry['capabilities'][number];

export interface TabPage {
  label: string;
  /** The last part of the address. It does not name the tab, so links still work when a page moves to another tab. */
  path: string;
  /** The query that selects this page, if several have the same `path`. */
  search?: { view?: string };
  /** The label for an engine that has keys in place of databases. */
  labelWithKeys?: string;
  /** What the engine must offer. */
  needs?: Capability;
  /** Further words by which the search finds the page. */
  keywords?: string;
}

export interface Tab {
  label: string;
  pages: TabPage[];
}

const TABS: readonly Tab[] = [
  {
    label: 'Overview',
    pages: [{ label: 'Overview', path: '', keywords: 'connect url password usage protection' }],
  },
  { label: 'Nodes', pages: [{ label: 'Nodes', path: 'nodes', keywords: 'replicas topology lag' }] },
  {
    label: 'Backups',
    pages: [
      {
        label: 'Backups',
        path: 'backups',
        keywords: 'schedules retention pitr point-in-time recovery',
      },
      { label: 'Restores', path: 'restores' },
      {
        label: 'Changes',
        path: 'changes',
        needs: 'changes',
        keywords: 'undo mistake wrong deleted dropped',
      },
    ],
  },
  {
    label: 'Monitoring',
    pages: [
      { label: 'Metrics', path: 'metrics', keywords: 'graphs cpu memory disk' },
      {
        label: 'Sessions',
        path: 'activity',
        search: {},
        needs: 'workload',
        keywords: 'activity locks',
      },
      {
        label: 'Top queries',
        labelWithKeys: 'Top commands',
        path: 'activity',
        search: { view: 'queries' },
        needs: 'workload',
        keywords: 'activity slow query',
      },
      {
        label: 'Indexes',
        path: 'activity',
        search: { view: 'indexes' },
        needs: 'query_plans',
        keywords: 'unused missing',
      },
      {
        label: 'Largest tables',
        labelWithKeys: 'Largest keys',
        path: 'activity',
        search: { view: 'largest' },
        needs: 'workload',
        keywords: 'size',
      },
      { label: 'Logs', path: 'logs' },
    ],
  },
  {
    label: 'Data',
    pages: [
      { label: 'Databases', path: 'databases', needs: 'databases', keywords: 'replication slots' },
      {
        label: 'Topics',
        path: 'topics',
        needs: 'topics',
        keywords: 'consumer groups lag partitions',
      },
      { label: 'Queues', path: 'queues', needs: 'queues', keywords: 'messages depth consumers' },
      {
        label: 'Indices',
        path: 'indices',
        needs: 'indices',
        keywords: 'indexes documents health size',
      },
      { label: 'Browse', path: 'data', needs: 'browse', keywords: 'tables rows keys' },
      { label: 'Terminal', path: 'terminal', needs: 'terminal', keywords: 'console sql' },
    ],
  },
  {
    label: 'Security',
    pages: [
      { label: 'Network access', path: 'access', keywords: 'allow-list firewall ip tls ssl' },
      { label: 'Users', path: 'users', needs: 'users', keywords: 'logins roles passwords' },
      { label: 'Audit', path: 'audit' },
    ],
  },
  {
    label: 'Settings',
    pages: [
      {
        label: 'Settings',
        path: 'settings',
        keywords: 'parameters extensions pooling maintenance',
      },
    ],
  },
];

/** A deleted or an attached cluster has only these pages. An attached cluster runs without Mainstay, which only backs it up. */
const PATHS_OF_DELETED = new Set(['', 'backups', 'restores', 'audit']);
const PATHS_OF_ATTACHED = new Set(['', 'backups', 'audit']);

/**
 * Returns the tabs of a cluster with the pages that it has. While `capabilities` are not loaded, the engine counts as having all. A tab
 * with one page is named after that page.
 */
export function tabsOf(
  c: Pick<Cluster, 'attached' | 'status' | 'mode'>,
  capabilities: readonly Capability[] | undefined,
): Tab[] {
  const exists = ({ path, needs }: TabPage) => {
    if (c.attached) return PATHS_OF_ATTACHED.has(path);
    if (c.status === 'deleted') return PATHS_OF_DELETED.has(path);
    if (needs === 'browse' && isSharded(c)) return false;
    return !needs || (capabilities?.includes(needs) ?? true);
  };
  const hasKeys = capabilities?.includes('databases') === false;
  return TABS.flatMap((tab) => {
    const pages = tab.pages
      .filter(exists)
      .map((page) =>
        hasKeys && page.labelWithKeys ? { ...page, label: page.labelWithKeys } : page,
      );
    return pages[0] ? { label: pages.length === 1 ? pages[0].label : tab.label, pages } : [];
  });
}

/** The name of a path. That of `activity` stands for all its pages. */
export const pageLabel = (path: string): string | undefined =>
  path === 'activity'
    ? 'Activity'
    : TABS.flatMap((tab) => tab.pages).find((page) => page.path === path)?.label;

/** The `path` of the page in `/p/PROJECT/clusters/CLUSTER/PATH`. */
export const pagePath = (pathname: string): string => pathname.split('/')[5] ?? '';

export const tabWith = (tabs: readonly Tab[], path: string): Tab | undefined =>
  tabs.find((tab) => tab.pages.some((page) => page.path === path));

/** Returns the URL path of a page. A deleted cluster is addressed by its ID, because its name may be in use again. */
export function pageAddress(project: string, c: Cluster, page: TabPage | undefined): string {
  const base = `/p/${encodeURIComponent(project)}/clusters/${encodeURIComponent(c.status === 'deleted' ? c.id : c.name)}`;
  return page?.path ? `${base}/${page.path}` : base;
}
