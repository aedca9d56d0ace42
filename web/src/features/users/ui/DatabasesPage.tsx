import { useState } from 'react';
import { Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Database, ReplicationSlot } from '~/api/schema';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { useMay } from '~/shared/lib/role';
import { Bytes } from '~/shared/ui/Bytes';
import { DataTable, type MenuItem } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { retainedText, slotDatabase, slotState } from '../model';
import { databasesQuery, slotsQuery, type Change, type Place } from '../queries';
import { ChangeDialog, CreateDatabaseDialog, DeleteSlotDialog } from './dialogs';
import { card, nameOf, Part } from './parts';

/** The databases of a cluster, and the replication slots that follow their changes. */
export function DatabasesPage() {
  return <EngineTab title="Databases" needs="databases" page={Parts} />;
}

function Parts({ project, cluster, has }: TabProps) {
  const place = { project, cluster: cluster.name };
  return (
    <Stack gap="xl">
      <Databases {...place} />
      {has('slots') ? <Slots {...place} /> : null}
    </Stack>
  );
}

function Databases(place: Place) {
  const query = useQuery(databasesQuery(place.project, place.cluster));
  const [dialog, setDialog] = useState<Change | 'create'>();
  const admin = useMay('admin');
  const common = { ...place, onClose: () => setDialog(undefined) };
  const title = (d: Database) => (d.default ? `${d.name} (default)` : d.name);
  const menu = (d: Database): MenuItem[] => [
    {
      label: 'Delete…',
      danger: true,
      blocked: d.default ? 'The cluster’s connection URL uses this database.' : undefined,
      onClick: () => setDialog({ verb: 'delete-database', name: d.name }),
    },
  ];
  return (
    <Part title="Databases" action="Create database" onAction={() => setDialog('create')}>
      <Loaded query={query} things="the databases">
        {(databases) => (
          <DataTable<Database>
            caption={`Databases of ${place.cluster}`}
            table="databases"
            rows={databases}
            columns={[
              { id: 'name', head: 'Name', cell: title },
              {
                id: 'size',
                head: 'Size',
                number: true,
                sort: (d) => d.size_bytes,
                cell: (d) => <Bytes value={d.size_bytes} />,
              },
            ]}
            id={nameOf}
            name={(d) => `database ${d.name}`}
            menu={admin ? menu : undefined}
            card={(d) => card(title(d), <Bytes value={d.size_bytes} />)}
          />
        )}
      </Loaded>
      {dialog === 'create' ? (
        <CreateDatabaseDialog {...common} />
      ) : dialog ? (
        <ChangeDialog {...common} change={dialog} />
      ) : null}
    </Part>
  );
}

function Slots(place: Place) {
  const query = useQuery(slotsQuery(place.project, place.cluster));
  const [slotToDelete, setSlotToDelete] = useState<string>();
  const admin = useMay('admin');
  return (
    <Part title="Replication slots">
      <Loaded query={query} things="the replication slots">
        {(slots) =>
          slots.length === 0 ? (
            <Text c="dimmed">
              No replication slots. A tool for change data capture creates its own slot, as a user
              with replication access.
            </Text>
          ) : (
            <DataTable<ReplicationSlot>
              caption={`Replication slots of ${place.cluster}`}
              table="slots"
              rows={slots}
              columns={[
                { id: 'name', head: 'Name', cell: nameOf },
                { id: 'database', head: 'Database', cell: slotDatabase },
                { id: 'state', head: 'Status', cell: slotState },
                {
                  id: 'failover',
                  head: 'Follows a promotion',
                  cell: (s) => (s.failover ? 'Yes' : 'No'),
                },
                {
                  id: 'retained',
                  head: 'Retained WAL',
                  number: true,
                  sort: (s) => s.retained_bytes,
                  cell: retainedText,
                },
              ]}
              id={nameOf}
              name={(s) => `slot ${s.name}`}
              menu={
                admin
                  ? (s) => [
                      { label: 'Delete…', danger: true, onClick: () => setSlotToDelete(s.name) },
                    ]
                  : undefined
              }
              card={(s) =>
                card(
                  s.name,
                  `${slotDatabase(s)} · ${slotState(s)} · Retained WAL: ${retainedText(s)}`,
                )
              }
            />
          )
        }
      </Loaded>
      {slotToDelete === undefined ? null : (
        <DeleteSlotDialog
          {...place}
          slot={slotToDelete}
          onClose={() => setSlotToDelete(undefined)}
        />
      )}
    </Part>
  );
}
