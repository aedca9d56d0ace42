import { Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { operationQuery } from '~/features/operations';
import { count } from '~/shared/lib/bytes';
import { failureOf } from '~/shared/lib/failure';
import { plainText } from '~/shared/lib/messages';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';

interface Output {
  copied: { name: string; rows: number; left_out: string[]; notes?: string[] };
  restored?: { method: 'partial' } | { method: 'full'; reason: string } | null;
}

/** How the copy of a table or of keys goes, and what did not come with it. */
export function CopyResult({
  project,
  id,
  hasKeys,
}: {
  project: string;
  id: string;
  hasKeys: boolean;
}) {
  const { data: operation } = useQuery(operationQuery(project, id));
  if (!operation) return null;
  const failure = failureOf(operation);
  if (failure)
    return (
      <Sentence tone="bad">
        <Message {...failure} />
      </Sentence>
    );
  if (operation.status !== 'succeeded')
    return (
      <Sentence tone="idle">
        {operation.status === 'cancelled'
          ? 'The copy was cancelled.'
          : `Copying: ${plainText(operation.sentence, operation.actions)}`}
      </Sentence>
    );
  const { copied, restored } = operation.output as Output;
  const { name, rows, left_out: leftOut, notes = [] } = copied;
  const amount = hasKeys
    ? `${count(rows, 'key')} matching ${name}`
    : `${name} with ${count(rows, 'row')}`;
  return (
    <Stack gap="xs" role="status">
      <Sentence tone="good">
        Copied {amount} to {operation.cluster}.
      </Sentence>
      {restored?.method === 'full' && !hasKeys ? (
        <Sentence tone="idle">
          The temporary instance had to read the whole backup: {restored.reason}.
        </Sentence>
      ) : null}
      {notes.map((note) => (
        <Sentence key={note} tone="idle">
          Note: {note}
        </Sentence>
      ))}
      {leftOut.map((what) => (
        <Sentence key={what} tone="warn">
          Left out: {what}
        </Sentence>
      ))}
    </Stack>
  );
}
