import { useQuery } from '@tanstack/react-query';
import type { Plan } from '~/api/schema';
import { useFreshPrices } from '~/features/providers';
import { useMay } from '~/shared/lib/role';
import { planOf, rentBlocked, type Choice } from '../create';
import { createPlanQuery } from '../queries';

/** What the server says of the cluster that is being chosen, to who may create it. */
export function useCreatePlan(
  project: string,
  choice: Choice,
): { data?: Plan; error?: Error | null } {
  const enabled = useMay('admin') && !rentBlocked(choice);
  const { data, error } = useQuery({
    ...createPlanQuery(project, planOf(choice, true)),
    enabled,
    placeholderData: (before) => before,
  });
  useFreshPrices(error);
  return enabled ? { data, error } : {};
}
