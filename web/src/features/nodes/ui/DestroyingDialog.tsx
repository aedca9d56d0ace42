import { Link } from '@tanstack/react-router';
import type { Host, Operation } from '~/api/schema';
import { notDestroyed } from '~/features/hosts/setup';
import { OperationDialog } from '~/features/operations/ui/OperationDialog';
import { useReloadProviders } from '~/features/providers';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';

interface Props {
  project: string;
  host: Host;
  removal: Operation;
  destruction?: Operation | null;
  error: Error | null;
  onClose: () => void;
}

/** Follows the removal of a node, and then the destruction of its machine. */
export function DestroyingDialog({ project, host, removal, destruction, error, onClose }: Props) {
  const reload = useReloadProviders();
  return (
    <OperationDialog project={project} operation={destruction ?? removal} onEnd={reload} onClose={onClose}>
      {error ? (
        <Sentence tone="bad" banner>
          {notDestroyed(host)} <Message text={error.message} />{' '}
          <Link to="/p/$project/hosts" params={{ project }}>
            View hosts
          </Link>
        </Sentence>
      ) : destruction ? null : (
        <Sentence tone="warn">The machine of host {host.name} is destroyed next. Do not close or reload this browser tab until then.</Sentence>
      )}
    </OperationDialog>
  );
}
