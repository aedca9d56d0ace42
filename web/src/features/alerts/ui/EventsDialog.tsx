import type { Notifier } from '~/api/schema';
import { useEditDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { usePatchNotifier } from '../queries';
import { EventsField } from './EventsField';

export function EventsDialog({
  project,
  notifier: n,
  onClose,
}: {
  project: string;
  notifier: Notifier;
  onClose: () => void;
}) {
  const [chosen, setChosen] = useEditDraft<string[]>(`events-${n.id}`, n.events);
  const patch = usePatchNotifier(project, n.id);
  const save = () => patch.mutate({ events: chosen as Notifier['events'] }, { onSuccess: onClose });
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Events sent to ${n.name}`}
      action="Apply"
      busy={patch.isPending}
      error={patch.error}
      focus="action"
      onConfirm={save}
    >
      <EventsField value={chosen} webhook={n.kind === 'webhook'} onChange={setChosen} />
    </ConfirmDialog>
  );
}
