import { useMemo } from 'react';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, EngineEntry } from '~/api/schema';
import { useStanding } from '~/shared/lib/role';
import { canAddNodes } from '../catalogue';
import { titlesOf, type EngineTitle } from '../model';
import { enginesQuery } from '../queries';

/** The catalogue's entry for a cluster, once that has loaded. */
export const useEngine = (project: string, c: Pick<Cluster, 'engine'>): EngineEntry | undefined =>
  useQuery(enginesQuery(project)).data?.items.find((e) => e.name === c.engine);

/** Whether the engine has keys in place of databases with tables. */
export const useHasKeys = (project: string, c: Pick<Cluster, 'engine'>): boolean =>
  useEngine(project, c)?.capabilities.includes('databases') === false;

export function useCanAddNodes(project: string, c: Cluster): boolean {
  const engine = useEngine(project, c);
  return !c.attached && (engine === undefined || canAddNodes(engine));
}

export function useEngineTitle(): EngineTitle {
  const { project } = useStanding();
  const { data } = useQuery(enginesQuery(project));
  return useMemo(() => titlesOf(data?.items ?? []), [data]);
}
