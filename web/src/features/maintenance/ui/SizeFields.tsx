import { Group, NativeSelect, NumberInput, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster } from '~/api/schema';
import { plansQuery } from '~/features/clusters';
import { planText } from '~/features/clusters/create';
import { useHosts } from '~/features/hosts';
import { gigabytesOf, isUnreadable } from '~/shared/lib/amounts';
import { AmountInput } from '~/shared/ui/AmountInput';
import { errorAt } from '~/shared/ui/FieldError';
import { CUSTOM, GB, type SizeChoice } from '../model';

interface Props {
  project: string;
  cluster: Cluster;
  /** What it means to choose nothing. */
  none: string;
  value: SizeChoice;
  error: unknown;
  onChange: (value: SizeChoice) => void;
}

/** A plan, or CPUs, memory and disk. */
export function SizeFields({ project, cluster, none, value, error, onChange }: Props) {
  const plans = useQuery(plansQuery(project)).data?.items ?? [];
  const severalHosts = useHosts(project).length > 1;
  // A cluster without a size shares the whole machine, which is the first plan.
  const now = cluster.size ?? plans[0];
  const data = [
    { value: '', label: none },
    ...plans.map((p) => ({ value: p.name, label: planText(p, severalHosts) })),
    { value: CUSTOM, label: 'Custom' },
  ];
  const amount = (field: 'memory' | 'disk', label: string, current: number | undefined) => (
    <AmountInput
      label={label}
      read={gigabytesOf}
      error={
        isUnreadable(value[field])
          ? 'Use a size such as 4 GB.'
          : errorAt(error, field === 'memory' ? 'memory_bytes' : 'storage_bytes')
      }
      placeholder={current ? String(Number(current.toFixed(2))) : undefined}
      value={value[field]}
      onChange={(next) => onChange({ ...value, [field]: next })}
    />
  );
  return (
    <>
      <NativeSelect
        label="Size"
        data={data}
        value={value.plan}
        error={errorAt(error, 'plan')}
        onChange={(event) => onChange({ ...value, plan: event.currentTarget.value })}
      />
      {value.plan === CUSTOM ? (
        <div>
          <Group gap="sm" grow align="flex-start">
            <NumberInput
              label="CPUs"
              hideControls
              clampBehavior="none"
              allowDecimal={false}
              placeholder={now?.cpus.toString()}
              value={value.cpus}
              error={errorAt(error, 'cpus')}
              onChange={(cpus) => onChange({ ...value, cpus })}
            />
            {amount('memory', 'Memory (GB)', now && now.memory_bytes / GB)}
            {amount('disk', 'Disk (GB)', now && now.storage_bytes / GB)}
          </Group>
          <Text size="xs" c="dimmed" mt={4}>
            An empty field keeps the current amount.
          </Text>
        </div>
      ) : null}
    </>
  );
}
