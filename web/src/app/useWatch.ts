import { useEffect, useRef } from 'react';
import { notifications } from '@mantine/notifications';
import { useQuery, useQueryClient } from '@tanstack/react-query';
import { connection } from '~/api/connection';
import { refetchStreamed } from '~/api/merge';
import type { Operation } from '~/api/schema';
import { clustersQuery } from '~/features/clusters';
import {
  endedQuietly,
  hasBar,
  recentOperationsQuery,
  title,
  useMyOperations,
} from '~/features/operations';
import { failureText } from '~/shared/lib/failure';
import { duration } from '~/shared/lib/time';
import { lookOf } from '~/shared/lib/statuses';
import { setTrouble } from '~/shared/lib/title';
import { active } from '~/shared/ui/OperationBar';

/** Reacts to the end of operations, and marks the tab's title while a cluster is in trouble. */
export function useWatch(project: string) {
  const operations = useQuery(recentOperationsQuery(project)).data?.items;
  const { data: clusters } = useQuery(clustersQuery(project));
  useRefetchAfterOperations(project, operations);
  useAnnounceResults(operations);
  useEffect(() => {
    setTrouble(
      clusters?.items.some(({ status }) => lookOf('cluster', status).tone === 'bad') ?? false,
    );
  }, [clusters]);
}

/** Fetches the data again that an operation may have changed, and that has no events. */
function useRefetchAfterOperations(project: string, operations: readonly Operation[] | undefined) {
  const client = useQueryClient();
  const known = useRef<{ project: string; ended: ReadonlySet<string> }>(undefined);
  useEffect(() => {
    if (!operations) return;
    const before = known.current;
    const ended = operations.filter((operation) => !active(operation));
    known.current = { project, ended: new Set(ended.map(({ id }) => id)) };
    if (before?.project !== project) return;
    // A short operation is never seen running, so the ended ones are compared with those that had ended before.
    const justEnded = ended.filter(({ id }) => !before.ended.has(id));
    if (justEnded.length === 0) return;
    void client.invalidateQueries({ queryKey: [project, 'clusters', 'part'] });
    // Reading a password is audited, so only those of the operation's cluster are read again.
    for (const cluster of new Set(justEnded.map((operation) => operation.cluster)))
      void client.invalidateQueries({ queryKey: [project, 'credentials', 'part', cluster] });
    if (connection().link !== 'live') refetchStreamed(client, [project]);
  }, [operations, client, project]);
}

const announced = new Set<string>();

/** Shows the result of each operation that was started in this tab, once. */
function useAnnounceResults(operations: readonly Operation[] | undefined) {
  const mine = useMyOperations();
  useEffect(() => {
    for (const operation of operations ?? []) {
      const { id } = operation;
      if (!mine.has(id) || active(operation) || announced.has(id)) continue;
      announced.add(id);
      // An operation whose cluster has its operation bar on the page gets no notification.
      if (!hasBar(operation) && !endedQuietly(operation)) announce(operation);
    }
  }, [operations, mine]);
}

function announce(operation: Operation) {
  const word =
    operation.status === 'succeeded'
      ? 'done'
      : lookOf('operation', operation.status).word.toLowerCase();
  const took = operation.finished_at
    ? ` after ${duration((Date.parse(operation.finished_at) - Date.parse(operation.created_at)) / 1000)}`
    : '';
  if (operation.status === 'succeeded' || operation.status === 'cancelled') {
    notifications.show({ message: `${title(operation)}: ${word}${took}.`, role: 'status' });
    return;
  }
  notifications.show({
    message: failureText(operation) ?? `${title(operation)}: ${word}${took}.`,
    color: 'danger',
    autoClose: false,
    role: 'alert',
  });
}
