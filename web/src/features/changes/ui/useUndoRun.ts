import { useEffect } from 'react';
import { useQuery, useQueryClient } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { UndoChange } from '~/api/schema';
import { operationQuery } from '~/features/operations';
import { useDraft } from '~/shared/lib/draft';
import { active } from '~/shared/ui/OperationBar';
import type { UndoResult } from '../model';
import { allChanges, useStartUndo } from '../queries';

export type UndoRun = ReturnType<typeof useUndoRun>;

/** Starts and follows the count or the undo of a change. After a reload, it follows the same operation. */
export function useUndoRun(project: string, change: string, what: 'count' | 'undo') {
  const client = useQueryClient();
  const request = useStartUndo(project, change);
  const [id, setId] = useDraft(`${what}-${change}`, '');
  const query = useQuery({ ...operationQuery(project, id), enabled: id !== '' });
  const operation = query.data;
  const result = operation?.status === 'succeeded' ? (operation.output as UndoResult) : undefined;
  const isUndone = result?.undone === true;
  useEffect(() => {
    if (isUndone) void client.invalidateQueries(allChanges(project));
  }, [client, project, isUndone]);
  const isRunning =
    request.isPending || (operation ? active(operation) : id !== '' && !query.isError);
  const reset = () => {
    request.reset();
    setId('');
  };
  const start = (body: Pick<UndoChange, 'old_prefix'> = {}) => {
    if (isRunning) return;
    setId('');
    request.mutate(
      { key: newIdempotencyKey(), body: { ...body, count_only: what === 'count' } },
      { onSuccess: (started) => setId(started.id) },
    );
  };
  const error = request.error ?? (operation ? null : query.error);
  return { operation, result, isRunning, isSending: request.isPending, error, start, reset };
}
