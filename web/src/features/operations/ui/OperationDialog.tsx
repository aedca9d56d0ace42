import { useEffect, useEffectEvent, type ReactNode } from 'react';
import { useQuery } from '@tanstack/react-query';
import type { Operation } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { active } from '~/shared/ui/OperationBar';
import { title } from '../model';
import { operationQuery } from '../queries';
import { OperationSteps } from './OperationSteps';

interface Props {
  project: string;
  operation: Operation;
  onEnd?: () => void;
  onClose: () => void;
  children?: ReactNode;
}

/** Follows an operation that a dialog has started. Closing does not cancel it. */
export function OperationDialog({ project, operation, onEnd, onClose, children }: Props) {
  const { data = operation, error } = useQuery(operationQuery(project, operation.id));
  const running = active(data);
  const ended = useEffectEvent(() => onEnd?.());
  useEffect(() => {
    if (!running) ended();
  }, [running]);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={title(data)}
      action="Close"
      error={error}
      onConfirm={onClose}
      result
    >
      <OperationSteps project={project} operation={data} />
      {children}
    </ConfirmDialog>
  );
}
