import { NativeSelect, type NativeSelectProps } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { plansQuery } from '~/features/clusters';
import { useHosts } from '~/features/hosts';
import { planText } from '~/features/clusters/create';

/** Chooses a plan by its name. `none` is the label of the empty choice. */
export function PlanSelect({
  project,
  none,
  ...select
}: { project: string; none: string } & NativeSelectProps) {
  const plans = useQuery(plansQuery(project)).data?.items ?? [];
  const severalHosts = useHosts(project).length > 1;
  const data = plans.map((plan) => ({
    value: plan.name,
    label: planText(plan, severalHosts),
    disabled: Boolean(plan.unavailable),
  }));
  return <NativeSelect label="Plan" data={[{ value: '', label: none }, ...data]} {...select} />;
}
