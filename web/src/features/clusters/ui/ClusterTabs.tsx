import { useLocation } from '@tanstack/react-router';
import type { Cluster } from '~/api/schema';
import { PageTabs } from '~/shared/ui/Tabs';
import { pageAddress, pagePath, tabsOf, tabWith, type Tab } from '../tabs';
import { useEngine } from './useEngine';

export const useTabs = (project: string, c: Cluster): Tab[] =>
  tabsOf(c, useEngine(project, c)?.capabilities);

/** The row of tabs, and below it the pages of the current tab if it has several. */
export function ClusterTabs({ project, cluster }: { project: string; cluster: Cluster }) {
  const all = useTabs(project, cluster);
  const isEngineKnown = useEngine(project, cluster) !== undefined;
  const { pathname, search } = useLocation();
  const path = pagePath(pathname);
  const { view } = search as { view?: string };
  const current = tabWith(all, path);
  const tabs = all.map((tab) => ({
    label: tab.label,
    to: pageAddress(project, cluster, tab.pages[0]),
    isCurrent: tab === current,
    count: tab.pages[0]?.path === 'nodes' ? cluster.nodes.length : undefined,
  }));
  const pages = (current?.pages ?? []).map((page) => ({
    label: page.label,
    to: pageAddress(project, cluster, page),
    search: page.search,
    isCurrent: page.path === path && (!page.search || page.search.view === view),
    needs: page.needs,
  }));
  // A page that only some engines have is offered once the engine is known.
  const offered = pages.filter((page) => isEngineKnown || !page.needs || page.isCurrent);
  return (
    <div>
      <PageTabs label={`Pages of ${cluster.name}`} tabs={tabs} />
      {current && pages.length > 1 ? (
        <PageTabs label={`Pages under ${current.label}`} tabs={offered} />
      ) : null}
    </div>
  );
}
