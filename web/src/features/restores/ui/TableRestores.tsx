import { Group, Text, Title } from '@mantine/core';
import type { Operation } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { failureText } from '~/shared/lib/failure';
import { localTimes, plainText } from '~/shared/lib/messages';
import { lookOf } from '~/shared/lib/statuses';
import { between, parse } from '~/shared/lib/time';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { Elapsed } from '~/shared/ui/Duration';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';

function resultOf(o: Operation): string {
  const copied = (o.output as { copied?: { name: string; rows: number } | null } | null)?.copied;
  return (
    failureText(o) ??
    (copied
      ? `${copied.name}: ${count(copied.rows, 'row or key', 'rows or keys')}`
      : plainText(o.sentence, o.actions))
  );
}

const columns: Column<Operation>[] = [
  {
    id: 'started',
    head: 'Started',
    width: 130,
    sort: (o) => parse(o.created_at),
    cell: (o) => <Time at={o.created_at} />,
  },
  {
    id: 'status',
    head: 'Status',
    text: (o) => lookOf('operation', o.status).word,
    cell: (o) => <StatusBadge noun="operation" status={o.status} />,
  },
  { id: 'result', head: 'Result', cell: resultOf },
  {
    id: 'took',
    head: 'Duration',
    number: true,
    sort: (o) => between(o.created_at, o.finished_at),
    cell: (o) => <Elapsed from={o.created_at} to={o.finished_at} />,
  },
];

export function TableRestores({ operations }: { operations: readonly Operation[] }) {
  return (
    <>
      <Title order={2} fz="md">
        Single tables and keys
      </Title>
      <DataTable
        caption="Restores of single tables and keys"
        table="table-restores"
        rows={operations}
        columns={columns}
        id={(o) => o.id}
        name={(o) => localTimes(`the restore of ${o.created_at}`)}
        flashOn={(o) => o.status}
        card={(o) => (
          <>
            <Group justify="space-between" wrap="nowrap" gap="sm">
              <Time at={o.created_at} />
              <StatusBadge noun="operation" status={o.status} />
            </Group>
            <Text size="sm" c="dimmed" style={{ overflowWrap: 'anywhere' }}>
              {resultOf(o)}
            </Text>
          </>
        )}
      />
    </>
  );
}
