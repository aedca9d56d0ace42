import { useEffect, useRef } from 'react';
import { useMediaQuery } from '@mantine/hooks';
import { Link, useLocation } from '@tanstack/react-router';
import type { Cluster } from '~/api/schema';
import { pageAddress, pagePath, tabsOf, tabWith, type Tab } from '../tabs';
import classes from './ClusterTabs.module.css';
import { useEngine } from './useEngine';

const EXACT = { exact: true, includeSearch: false };

export const useTabs = (project: string, c: Cluster): Tab[] => tabsOf(c, useEngine(project, c)?.capabilities);

/** The row of tabs, and below it the pages of the current tab if it has several. */
export function ClusterTabs({ project, cluster }: { project: string; cluster: Cluster }) {
  const tabs = useTabs(project, cluster);
  const place = useRef<HTMLElement>(null);
  const { pathname } = useLocation();
  const current = tabWith(tabs, pagePath(pathname));
  // On a phone the row is longer than the screen, so the current tab is scrolled into view.
  const isNarrow = useMediaQuery('(max-width: 48em)');
  useEffect(() => {
    place.current?.querySelector('[aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'center' });
  }, [pathname, isNarrow]);
  return (
    <div>
      <nav ref={place} aria-label={`Pages of ${cluster.name}`} className={classes.tabs}>
        {tabs.map((tab) => (
          <Link key={tab.label} to={pageAddress(project, cluster, tab.pages[0])} className={classes.tab} activeOptions={EXACT} aria-current={tab === current || undefined}>
            {tab.label}
            {tab.pages[0]?.path === 'nodes' ? <span className={classes.count}>{cluster.nodes.length}</span> : null}
          </Link>
        ))}
      </nav>
      {current && current.pages.length > 1 ? (
        <nav aria-label={`Pages under ${current.label}`} className={classes.pages}>
          {current.pages.map((page) => (
            <Link key={page.path} to={pageAddress(project, cluster, page)} className={classes.page} activeOptions={EXACT}>
              {page.label}
            </Link>
          ))}
        </nav>
      ) : null}
    </div>
  );
}
