import type { Host } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { useReplaceGateway } from '../queries';

export function ReplaceGatewayDialog({
  project,
  host: h,
  onClose,
}: {
  project: string;
  host: Host;
  onClose: () => void;
}) {
  const act = useReplaceGateway(project, h.id);
  const open = (h.gateway?.draining ?? []).reduce((sum, gateway) => sum + gateway.connections, 0);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Replace the gateway on ${h.name}`}
      action="Close connections"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(undefined, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        {h.gateway?.outdated
          ? `All connections through host ${h.name} will be closed.`
          : `Mainstay closes ${count(open, 'connection')} that the former gateway still holds.`}{' '}
        Clients can connect again at once. Databases keep running.
      </p>
    </ConfirmDialog>
  );
}
