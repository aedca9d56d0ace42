import { useState } from 'react';
import { Group, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Machine } from '~/api/schema';
import { currentOf } from '~/shared/lib/current';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { RowsSkeleton } from '~/shared/ui/Skeletons';
import { Badge } from '~/shared/ui/StatusBadge';
import { Unknown } from '~/shared/ui/Time';
import { destroyBlocked, machineLook, monthlyText } from '../model';
import { machinesQuery } from '../queries';
import { DestroyMachineDialog } from './DestroyMachineDialog';

const place = (m: Machine) => `${m.provider} · ${m.region} · ${m.plan}`;

const reason = (m: Machine) =>
  m.status_reason ? (
    <Text size="sm" c="dimmed" maw={360} style={{ whiteSpace: 'normal' }}>
      <Message text={m.status_reason} actions={m.status_reason_actions} />
    </Text>
  ) : null;

const columns: Column<Machine>[] = [
  { id: 'name', head: 'Machine', name: true, cell: (m) => m.name },
  {
    id: 'status',
    head: 'Status',
    text: (m) => machineLook(m).word,
    cell: (m) => (
      <>
        <Badge look={machineLook(m)} />
        {reason(m)}
      </>
    ),
  },
  { id: 'place', head: 'Provider, region and plan', cell: place },
  {
    id: 'address',
    head: 'Address',
    text: (m) => m.address,
    cell: (m) => (m.address ? <code>{m.address}</code> : <Unknown why="No address" />),
  },
  { id: 'host', head: 'Host', name: true, cell: (m) => m.host ?? 'None' },
  {
    id: 'price',
    head: 'Price',
    sort: (m) => m.price?.per_month,
    cell: (m) => monthlyText(m.price),
  },
];

const card = (m: Machine) => (
  <>
    <Group justify="space-between" wrap="nowrap" gap="sm">
      {m.name}
      <Badge look={machineLook(m)} />
    </Group>
    <Text size="sm" c="dimmed">
      {place(m)} · {monthlyText(m.price)}
    </Text>
    {reason(m)}
  </>
);

export function MachinesTable({ project }: { project: string }) {
  const query = useQuery(machinesQuery(project));
  const [asked, setAsked] = useState<Machine>();
  const menu = (m: Machine) => [
    { label: 'Destroy…', danger: true, blocked: destroyBlocked(m), onClick: () => setAsked(m) },
  ];
  return (
    <>
      <Loaded query={query} things="the machines" skeleton={<RowsSkeleton rows={2} />}>
        {({ items, warning }) => (
          <>
            {warning ? (
              <Sentence tone="warn">
                <Message text={warning} />
              </Sentence>
            ) : null}
            {items.length > 0 ? (
              <DataTable
                caption="Machines"
                table="machines"
                rows={items}
                columns={columns}
                id={(m) => m.id}
                name={(m) => `machine ${m.name}`}
                menu={menu}
                card={card}
              />
            ) : warning ? null : (
              <Sentence tone="idle">
                No machines yet. Rent one when you add a host, create a cluster or add a node.
              </Sentence>
            )}
          </>
        )}
      </Loaded>
      {asked ? (
        <DestroyMachineDialog
          project={project}
          machine={currentOf(asked, query.data?.items)}
          onClose={() => setAsked(undefined)}
        />
      ) : null}
    </>
  );
}
