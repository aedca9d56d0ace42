import { Select } from '@mantine/core';
import type { Host } from '~/api/schema';
import { hostOptions } from '../model';

interface Props {
  hosts: readonly Host[];
  /** What happens without a choice. */
  automatic: string;
  /** The host that a node leaves. */
  current?: string;
  value?: string;
  onChange: (host?: string) => void;
}

/** No host can have this name. */
const AUTOMATIC = '*';

/** Not drawn where there is nothing to choose. */
export function HostSelect({ hosts, automatic, current, value, onChange }: Props) {
  if (hosts.length < 2) return null;
  return (
    <Select
      label="Host"
      description={`Automatic: ${automatic}`}
      data={[{ value: AUTOMATIC, label: 'Automatic' }, ...hostOptions(hosts, current)]}
      value={value ?? AUTOMATIC}
      onChange={(next) => onChange(next && next !== AUTOMATIC ? next : undefined)}
      allowDeselect={false}
      maw={520}
    />
  );
}
