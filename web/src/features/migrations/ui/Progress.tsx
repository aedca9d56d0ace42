import { Button, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Action } from '~/api/schema';
import { operationQuery, OperationSteps } from '~/features/operations';
import { duration } from '~/shared/lib/time';
import { HasControl } from '~/shared/ui/controlsInView';
import { CopyField } from '~/shared/ui/CopyField';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { awaitsCutover, cutoverFailed, resultOf } from '../model';
import { useCutOver } from '../queries';

const isCutover = (action: Action) => action.kind === 'cut_over';

/**
 * The last step of a migration: its progress, the cutover button and its result. The migration continues if the dialog is closed, and the
 * cluster's banner then shows it.
 */
export function Progress({
  project,
  cluster,
  id,
  onClose,
}: {
  project: string;
  cluster: string;
  id: string;
  onClose: () => void;
}) {
  const query = useQuery(operationQuery(project, id));
  const cutOver = useCutOver(project, cluster);
  return (
    <Loaded query={query} things="the migration">
      {(operation) => {
        const {
          notes,
          allow: allowWritesStatement,
          paused,
          arrived,
          source,
          database,
          users,
        } = resultOf(operation);
        return (
          <Stack gap="md">
            <OperationSteps project={project} operation={operation} />
            {awaitsCutover(operation) ? (
              <Sentence
                tone={cutoverFailed(operation) ? 'warn' : 'good'}
                banner
                action={
                  <Button
                    size="compact-md"
                    loading={cutOver.isPending}
                    onClick={() => cutOver.mutate(newIdempotencyKey())}
                  >
                    Cut over
                  </Button>
                }
              >
                <HasControl value={isCutover}>
                  <Message text={operation.sentence} actions={operation.actions} />
                </HasControl>{' '}
                At the cutover, the source becomes read-only and stays read-only, and {cluster}{' '}
                accepts connections about a second later.
              </Sentence>
            ) : null}
            {operation.status === 'succeeded' && arrived ? (
              <Sentence tone="good">{arrived}</Sentence>
            ) : null}
            {operation.status === 'succeeded' && database ? (
              <Sentence tone="good">
                The data is in the database {database}. Use that name in the connection URL.
              </Sentence>
            ) : null}
            {operation.status === 'succeeded' && users ? (
              <Sentence tone="good">
                New database users: {users}. Their new passwords are under Security, Users.
              </Sentence>
            ) : null}
            {notes.map((note) => (
              <Sentence key={note} tone="warn">
                <Message text={note} />
              </Sentence>
            ))}
            {operation.status === 'succeeded' && source ? (
              <Sentence tone="good">
                Done. Point your applications to the address under Connect in the overview. {source}
              </Sentence>
            ) : null}
            {operation.status === 'succeeded' && allowWritesStatement ? (
              <>
                <Sentence tone="good">
                  Done. {paused === undefined ? '' : `Writes were paused for ${duration(paused)}. `}
                  Point your applications to the address under Connect in the overview. The old
                  database is read-only. To allow writes there again, run:
                </Sentence>
                <CopyField value={allowWritesStatement} what="the statement" multiline wraps />
              </>
            ) : null}
            <DialogFooter error={cutOver.error}>
              <Button variant="default" onClick={onClose}>
                Close
              </Button>
            </DialogFooter>
          </Stack>
        );
      }}
    </Loaded>
  );
}
