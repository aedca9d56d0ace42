import { expect, it } from 'vitest';
import { tabsOf, tabWith } from './tabs';

const running = { attached: false, status: 'running', mode: 'single' } as const;
const labels = (...args: Parameters<typeof tabsOf>) =>
  tabsOf(...args)
    .map((tab) => tab.label)
    .join(' ');

it('leaves out what a cluster lacks, and names a tab with one page after the page', () => {
  expect(labels(running, undefined)).toBe(
    'Overview Nodes Backups Monitoring Data Security Settings',
  );
  expect(labels(running, [])).toBe('Overview Nodes Backups Monitoring Security Settings');
  expect(labels({ ...running, mode: 'sharded' }, ['browse', 'terminal'])).toBe(
    'Overview Nodes Backups Monitoring Terminal Security Settings',
  );
  expect(labels({ ...running, status: 'deleted' }, undefined)).toBe('Overview Backups Audit');
  expect(tabWith(tabsOf({ ...running, attached: true }, undefined), 'restores')).toBeUndefined();
});

it('opens Data with the keys if the engine has no databases', () => {
  expect(tabWith(tabsOf(running, ['browse', 'terminal']), 'terminal')?.pages[0]?.path).toBe('data');
});

it('has a page for the topics, queues or indices of an engine', () => {
  expect(labels(running, ['topics'])).toBe(
    'Overview Nodes Backups Monitoring Topics Security Settings',
  );
  expect(labels(running, ['indices'])).toBe(
    'Overview Nodes Backups Monitoring Indices Security Settings',
  );
  expect(
    tabWith(tabsOf(running, ['databases', 'queues']), 'queues')?.pages.map((page) => page.label),
  ).toEqual(['Databases', 'Queues']);
});

it('has the views of the activity as pages under Monitoring', () => {
  const pages = (...capabilities: NonNullable<Parameters<typeof tabsOf>[1]>) =>
    tabWith(tabsOf(running, capabilities), 'activity')
      ?.pages.map((page) => page.label)
      .join(', ');
  expect(pages('workload', 'databases', 'query_plans')).toBe(
    'Metrics, Sessions, Top queries, Indexes, Largest tables, Logs',
  );
  expect(pages('workload')).toBe('Metrics, Sessions, Top commands, Largest keys, Logs');
});
