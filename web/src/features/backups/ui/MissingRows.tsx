import { useState } from 'react';
import { Checkbox, MultiSelect, Select, Stack, Table, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Operation } from '~/api/schema';
import { clustersQuery } from '~/features/clusters';
import { operationQuery } from '~/features/operations';
import { useDraft } from '~/shared/lib/draft';
import { failureOf } from '~/shared/lib/failure';
import { plainText } from '~/shared/lib/messages';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { useMissingRows, type Browsed } from '../queries';

interface Props {
  project: string;
  backup: Browsed;
  /** The operation that keeps the backup open. */
  opened: string;
  names: string[];
  database: string | undefined;
  onClose: () => void;
}

interface Output {
  added: boolean;
  tables: { name: string; in_backup: number; missing: number }[];
  notes: string[];
}

const totalOf = (output: Output) => output.tables.reduce((sum, table) => sum + table.missing, 0);
const rowsText = (count: number) => `${count.toLocaleString('en')} ${count === 1 ? 'row' : 'rows'}`;

/** Adds the rows of a backup that live tables lack. The user sees the counts before the confirmation, and a change of the form discards them. */
export function MissingRows({ project, backup, opened, names, database, onClose }: Props) {
  const { data: clusters } = useQuery(clustersQuery(project));
  const targets = (clusters?.items ?? [])
    .filter((c) => c.engine === backup.engine)
    .map((c) => c.name);
  const [to, setTo] = useDraft(`rows-${backup.cluster}-to`, backup.cluster);
  const [tables, setTables] = useDraft<string[]>(`rows-${backup.cluster}-tables`, []);
  const [allowsChangedParents, setAllowsChangedParents] = useState(false);
  const start = useMissingRows(project);
  const id = start.data?.id;
  const { data: operation } = useQuery({
    ...operationQuery(project, id ?? ''),
    enabled: id !== undefined,
  });
  const output = operation?.status === 'succeeded' ? (operation.output as Output) : undefined;
  const isRunning = start.isPending || (id !== undefined && !operation?.finished_at);
  const isDone = output?.added === true;
  const toAdd = output && !isDone ? totalOf(output) : 0;
  const confirm = () =>
    start.mutate({
      key: newIdempotencyKey(),
      body: {
        opened,
        to,
        tables,
        count_only: toAdd === 0,
        ...(allowsChangedParents ? { allow_changed_parents: true } : {}),
        ...(database ? { database } : {}),
      },
    });
  const choose = (nextTo: string, nextTables: string[]) => {
    start.reset();
    setTo(nextTo);
    setTables(nextTables);
  };
  const allowChangedParents = (isAllowed: boolean) => {
    start.reset();
    setAllowsChangedParents(isAllowed);
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Restore deleted rows"
      action={isDone ? 'Close' : toAdd > 0 ? `Add ${rowsText(toAdd)}` : 'Count missing rows'}
      dismiss={isRunning ? 'Close' : undefined}
      result={isDone}
      busy={start.isPending}
      error={start.error}
      blocked={
        tables.length === 0
          ? 'Choose at least one table.'
          : isRunning
            ? 'The operation is still running.'
            : undefined
      }
      onConfirm={isDone ? onClose : confirm}
    >
      <Text size="sm">
        The live tables get the rows of this backup whose primary keys they lack, in one
        transaction. No live row is changed or deleted.
      </Text>
      <Select
        label="Cluster"
        data={targets}
        value={to}
        onChange={(next) => choose(next ?? to, tables)}
        allowDeselect={false}
        disabled={isRunning || isDone}
      />
      <MultiSelect
        label="Tables"
        description="Choose related tables together."
        data={names}
        value={tables}
        onChange={(next) => choose(to, next)}
        searchable
        disabled={isRunning || isDone}
      />
      <Checkbox
        label="Allow changed parents"
        description="Only if the rows that the deleted rows refer to were updated, and no new row has taken one of their keys."
        checked={allowsChangedParents}
        onChange={(event) => allowChangedParents(event.currentTarget.checked)}
        disabled={isRunning || isDone}
      />
      <div role="status">
        {output ? (
          <Counts output={output} />
        ) : operation ? (
          <Progress operation={operation} />
        ) : null}
      </div>
    </ConfirmDialog>
  );
}

function Progress({ operation }: { operation: Operation }) {
  const failure = failureOf(operation);
  if (failure)
    return (
      <Sentence tone="bad">
        <Message {...failure} />
      </Sentence>
    );
  return (
    <Sentence tone="idle">
      {operation.status === 'cancelled'
        ? 'The operation was cancelled. No row was added.'
        : plainText(operation.sentence, operation.actions)}
    </Sentence>
  );
}

function Counts({ output }: { output: Output }) {
  const total = totalOf(output);
  return (
    <Stack gap="xs">
      <Table>
        <Table.Thead>
          <Table.Tr>
            <Table.Th>Table</Table.Th>
            <Table.Th ta="right">In backup</Table.Th>
            <Table.Th ta="right">{output.added ? 'Added' : 'Missing'}</Table.Th>
          </Table.Tr>
        </Table.Thead>
        <Table.Tbody>
          {output.tables.map((table) => (
            <Table.Tr key={table.name}>
              <Table.Td style={{ overflowWrap: 'anywhere' }}>{table.name}</Table.Td>
              <Table.Td ta="right">{table.in_backup.toLocaleString('en')}</Table.Td>
              <Table.Td ta="right">{table.missing.toLocaleString('en')}</Table.Td>
            </Table.Tr>
          ))}
        </Table.Tbody>
      </Table>
      {total === 0 ? (
        <Sentence tone="idle">
          No row is missing. If the rows were deleted before this backup, open an earlier one.
        </Sentence>
      ) : null}
      {total > 0 && output.added ? <Sentence tone="good">Added {rowsText(total)}.</Sentence> : null}
      {output.notes.map((note) => (
        <Sentence key={note} tone="warn">
          {note.replace(/^./, (letter) => letter.toUpperCase())}
        </Sentence>
      ))}
    </Stack>
  );
}
