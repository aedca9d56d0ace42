import {
  Checkbox,
  NativeSelect,
  NumberInput,
  SimpleGrid,
  Textarea,
  TextInput,
} from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { CopyLimits } from '~/api/schema';
import { clustersQuery, enginesQuery } from '~/features/clusters';
import { useDefaults } from '~/features/defaults';
import { PlanSelect } from '~/features/maintenance';
import { errorAt } from '~/shared/ui/FieldError';
import { limitFaults } from '../model';

interface Props {
  project: string;
  value: CopyLimits;
  showFaults: boolean;
  error: unknown;
  onChange: (value: CopyLimits) => void;
}

/** The limits of a token for masked copies. An empty field gets the server's default. */
export function LimitFields({ project, value, showFaults, error, onChange }: Props) {
  const defaults = useDefaults();
  const engines = useQuery(enginesQuery(project)).data?.items ?? [];
  const clusters = useQuery(clustersQuery(project)).data?.items ?? [];
  const maskable = clusters.filter((c) =>
    engines.some((e) => e.name === c.engine && e.capabilities.includes('scripts')),
  );
  const none = {
    value: '',
    label: maskable.length > 0 ? 'Choose a cluster' : 'No cluster here supports masking',
  };
  const faults = showFaults ? limitFaults(value) : {};
  const refused = (name: string) => errorAt(error, name, `copies.${name}`);
  const field = (
    name: 'cluster' | 'script' | 'prefix' | 'plan' | 'max_expires',
    empty?: string,
  ) => ({
    value: value[name] ?? '',
    error: refused(name),
    onChange: (event: { currentTarget: { value: string } }) =>
      onChange({ ...value, [name]: event.currentTarget.value || empty }),
  });
  return (
    <>
      <NativeSelect
        label="Cluster to copy"
        description="The token cannot read or change this cluster itself."
        data={[none, ...maskable.map((c) => c.name)]}
        {...field('cluster', '')}
        error={faults.cluster ?? refused('cluster')}
      />
      <Textarea
        label="Masking script"
        description="This SQL runs on each copy before anybody can connect. The token can read all data that the script does not mask."
        placeholder="UPDATE users SET email = NULL;"
        {...field('script', '')}
        error={faults.script ?? refused('script')}
        autosize
        minRows={3}
        maxRows={10}
        spellCheck={false}
      />
      <Checkbox
        label="Use the data even if no row is changed"
        checked={value.allow_no_changes ?? false}
        onChange={(event) => onChange({ ...value, allow_no_changes: event.currentTarget.checked })}
      />
      <SimpleGrid cols={{ base: 1, xs: 2 }}>
        <TextInput
          label="Names begin with"
          placeholder={value.cluster && `${value.cluster}-pr-`}
          {...field('prefix')}
          autoComplete="off"
        />
        <PlanSelect project={project} none="Any plan" {...field('plan')} />
        <TextInput
          label="Copies expire within"
          placeholder={defaults.copy_max_expires}
          {...field('max_expires')}
          autoComplete="off"
        />
        <NumberInput
          label="Copies at a time"
          placeholder={String(defaults.max_copies)}
          hideControls
          clampBehavior="none"
          allowDecimal={false}
          value={value.max_copies ?? ''}
          error={refused('max_copies')}
          onChange={(next) =>
            onChange({ ...value, max_copies: next === '' ? undefined : Number(next) })
          }
        />
      </SimpleGrid>
      <Checkbox
        label="Copy the present data"
        description="Each copy then starts a backup. Otherwise it gets the newest backup."
        checked={value.latest ?? false}
        onChange={(event) => onChange({ ...value, latest: event.currentTarget.checked })}
      />
    </>
  );
}
