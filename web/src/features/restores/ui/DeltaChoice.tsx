import { Checkbox, Stack } from '@mantine/core';
import type { Method } from '../model';

/** How the data of an existing cluster is replaced. The server's plan says if the cluster does not allow it. */
export function DeltaChoice({
  method,
  onChange,
}: {
  method: Method;
  onChange: (method: Method) => void;
}) {
  return (
    <Stack gap="sm" mt="md">
      <Checkbox
        label="Delta restore"
        description="Overwrites the current files, so no space for a second copy is needed. The outage is longer, and an undo restores the safety backup."
        checked={method !== 'beside'}
        onChange={(e) => onChange(e.currentTarget.checked ? 'delta' : 'beside')}
      />
      {method === 'beside' ? null : (
        <Checkbox
          label="Skip the safety backup"
          description="For a database that is damaged or does not start. The current data is lost, and the restore cannot be undone."
          checked={method === 'delta_without_backup'}
          onChange={(e) => onChange(e.currentTarget.checked ? 'delta_without_backup' : 'delta')}
          ml={28}
        />
      )}
    </Stack>
  );
}
