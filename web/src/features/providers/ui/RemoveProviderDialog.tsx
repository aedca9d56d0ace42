import { useState } from 'react';
import { Checkbox } from '@mantine/core';
import type { Provider } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { useRemoveProvider } from '../queries';

export function RemoveProviderDialog({
  project,
  provider: p,
  onClose,
}: {
  project: string;
  provider: Provider;
  onClose: () => void;
}) {
  const [keep, setKeep] = useState(false);
  const act = useRemoveProvider(project, p);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${p.name}`}
      action="Remove provider"
      typed={p.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={p.machine_count > 0 && !keep ? 'The provider still has machines.' : undefined}
      onConfirm={() => act.mutate(keep, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        Mainstay deletes its copy of the credentials. Its firewall at the provider costs nothing,
        and stays until you delete it there.
      </p>
      {p.machine_count > 0 ? (
        <Checkbox
          label={`Keep ${count(p.machine_count, 'machine')} at the provider`}
          description="Kept machines run and cost money, and their firewall is no longer updated. To stop paying, destroy the machines first."
          checked={keep}
          onChange={(e) => setKeep(e.currentTarget.checked)}
        />
      ) : null}
    </ConfirmDialog>
  );
}
