import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import type { CreateCluster, Plan, Vulnerability } from '~/api/schema';
import { useFreshPrices } from '~/features/providers';
import { useMay } from '~/shared/lib/role';
import { acceptance } from '~/shared/lib/vulnerabilities';
import type { CreateSearch } from '~/search';
import { isAttached } from '../catalogue';
import { dryRunBody, rentBlocked, type Choice } from '../create';
import { createPlanQuery } from '../queries';

export interface CreatePlan {
  data?: Plan;
  error?: Error | null;
  isLoading: boolean;
  /** The known vulnerabilities that the user has accepted for the chosen version. */
  accepted: readonly Vulnerability[];
  accept: (vulnerabilities: readonly Vulnerability[]) => void;
}

type Build = Pick<CreateCluster, 'engine' | 'version'>;

const buildOf = ({ engine, version }: Build) => `${engine}@${version ?? ''}`;

/** Asks the server for a dry run of the choices. Only those who may create the cluster get one. */
export function useCreatePlan(
  project: string,
  choice: Choice | undefined,
  search: CreateSearch,
): CreatePlan {
  const body = choice ? dryRunBody(choice, search) : { engine: '' };
  const build = buildOf(body);
  // The consent is not kept in the URL, because a link must not give it.
  const [consent, setConsent] = useState<{ build: string; to: readonly Vulnerability[] }>();
  const accepted = consent?.build === build ? consent.to : [];
  const enabled =
    useMay('admin') && choice !== undefined && !isAttached(choice.engine) && !rentBlocked(choice);
  const { data, error, isLoading } = useQuery({
    ...createPlanQuery(project, { ...body, ...acceptance(accepted) }),
    enabled,
    // The previous plan stays on the screen while an option changes, but it says nothing about another engine or version.
    placeholderData: (before, query) =>
      query && buildOf(query.queryKey.at(-1) as Build) === build ? before : undefined,
  });
  useFreshPrices(error);
  const accept = (to: readonly Vulnerability[]) => setConsent({ build, to });
  return { ...(enabled ? { data, error } : {}), isLoading, accepted, accept };
}
