import { useState, type ReactNode } from 'react';
import { Group, Stack, Text, Title } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Database, DbUser, ReplicationSlot } from '~/api/schema';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { serverNow, useNow } from '~/shared/lib/now';
import { useMay } from '~/shared/lib/role';
import { Bytes } from '~/shared/ui/Bytes';
import { DataTable, type MenuItem } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { Time } from '~/shared/ui/Time';
import { accesses, limitsText, retainedText, scopeText, slotDatabase, slotState } from '../model';
import { databasesQuery, slotsQuery, useRefreshAfterOperations, usersQuery, type Change, type Place } from '../queries';
import { CreateUserDialog } from './CreateUserDialog';
import { CredentialsDialog } from './CredentialsDialog';
import { ChangeDialog, CreateDatabaseDialog, DeleteSlotDialog } from './dialogs';
import { EditUserDialog } from './EditUserDialog';

/** Who can log in, and to which databases. */
export function UsersPage() {
  return <EngineTab title="Users" needs="users" page={Parts} />;
}

function Parts({ project, cluster, has }: TabProps) {
  const place = { project, cluster: cluster.name };
  useRefreshAfterOperations(project, cluster.name);
  return (
    <Stack gap="xl">
      <Users {...place} hasKeys={!has('databases')} />
      {has('databases') ? <Databases {...place} /> : null}
      {has('slots') ? <Slots {...place} /> : null}
    </Stack>
  );
}

function Part({ title, action, onAction, children }: { title: string; action?: string; onAction?: () => void; children: ReactNode }) {
  return (
    <Stack gap="sm" component="section" aria-label={title}>
      <Group justify="space-between" gap="sm">
        <Title order={2} fz="1rem" fw={600}>
          {title}
        </Title>
        {action ? (
          <ActButton needs="admin" variant="default" onClick={onAction}>
            {action}
          </ActButton>
        ) : null}
      </Group>
      {children}
    </Stack>
  );
}

const card = (name: string, detail: ReactNode) => (
  <>
    <strong>{name}</strong>
    <Text size="sm" c="dimmed">
      {detail}
    </Text>
  </>
);

const nameOf = ({ name }: { name: string }) => name;
const status = (user: DbUser) => (user.disabled ? 'Disabled' : 'Enabled');

/** The name to log in with, and whether an old password works too. */
function Login({ user }: { user: DbUser }) {
  useNow(10_000);
  const until = user.old_password_until;
  return (
    <>
      {user.login ?? user.name}
      {until ? (
        <>
          {Date.parse(until) > serverNow() ? ' · Old password until ' : ' · Old password not removed yet, due '}
          <Time at={until} />
        </>
      ) : null}
    </>
  );
}

function Users({ hasKeys, ...place }: Place & { hasKeys: boolean }) {
  const query = useQuery(usersQuery(place.project, place.cluster));
  const [dialog, setDialog] = useState<Change | { verb: 'create' } | { verb: 'edit'; user: DbUser } | { verb: 'credentials'; name: string }>();
  const admin = useMay('admin');
  const common = { ...place, onClose: () => setDialog(undefined) };
  const menu = (user: DbUser): MenuItem[] => {
    const { name, disabled } = user;
    return [
      { label: 'Show credentials', onClick: () => setDialog({ verb: 'credentials', name }) },
      { label: 'Change access and limits…', onClick: () => setDialog({ verb: 'edit', user }) },
      { label: 'Rotate password…', onClick: () => setDialog({ verb: 'rotate', name }) },
      ...(user.old_password_until ? [{ label: 'End old password…', onClick: () => setDialog({ verb: 'end-overlap', name }) }] : []),
      { label: disabled ? 'Enable…' : 'Disable…', onClick: () => setDialog({ verb: disabled ? 'enable' : 'disable', name }) },
      { label: 'Delete…', danger: true, divided: true, onClick: () => setDialog({ verb: 'delete', name }) },
    ];
  };
  return (
    <Part title="Database users" action="Create user" onAction={() => setDialog({ verb: 'create' })}>
      <Loaded query={query} things="the users">
        {(users) =>
          users.length === 0 ? (
            <Text c="dimmed">No users besides the cluster’s own user. Its credentials are on the Overview page.</Text>
          ) : (
            <DataTable<DbUser>
              caption={`Users of ${place.cluster}`}
              table="db-users"
              rows={users}
              columns={[
                { id: 'name', head: 'Name', cell: nameOf },
                { id: 'access', head: 'Access', cell: (u) => accesses[u.access].title },
                { id: 'scope', head: hasKeys ? 'Keys' : 'Databases', cell: (u) => scopeText(u, hasKeys) },
                { id: 'status', head: 'Status', cell: status },
                ...(hasKeys ? [] : [{ id: 'limits', head: 'Limits', cell: limitsText }]),
                { id: 'login', head: 'Login', cell: (u) => <Login user={u} /> },
                { id: 'created', head: 'Created', cell: (u) => <Time at={u.created_at} as="age" /> },
              ]}
              id={nameOf}
              name={(u) => `user ${u.name}`}
              menu={admin ? menu : undefined}
              flashOn={status}
              card={(u) =>
                card(
                  u.name,
                  <>
                    {`${accesses[u.access].title} · ${scopeText(u, hasKeys)} · ${status(u)} · Login: `}
                    <Login user={u} />
                  </>,
                )
              }
            />
          )
        }
      </Loaded>
      {dialog?.verb === 'create' ? (
        <CreateUserDialog {...common} hasKeys={hasKeys} />
      ) : dialog?.verb === 'edit' ? (
        <EditUserDialog {...common} hasKeys={hasKeys} user={dialog.user} />
      ) : dialog?.verb === 'credentials' ? (
        <CredentialsDialog {...common} user={dialog.name} />
      ) : dialog ? (
        <ChangeDialog {...common} change={dialog} />
      ) : null}
    </Part>
  );
}

function Databases(place: Place) {
  const query = useQuery(databasesQuery(place.project, place.cluster));
  const [dialog, setDialog] = useState<Change | 'create'>();
  const admin = useMay('admin');
  const common = { ...place, onClose: () => setDialog(undefined) };
  const title = (d: Database) => (d.default ? `${d.name} (default)` : d.name);
  const menu = (d: Database): MenuItem[] => [
    { label: 'Delete…', danger: true, blocked: d.default ? 'The cluster’s connection URL uses this database.' : undefined, onClick: () => setDialog({ verb: 'delete-database', name: d.name }) },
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
              { id: 'size', head: 'Size', number: true, cell: (d) => <Bytes value={d.size_bytes} /> },
            ]}
            id={nameOf}
            name={(d) => `database ${d.name}`}
            menu={admin ? menu : undefined}
            card={(d) => card(title(d), <Bytes value={d.size_bytes} />)}
          />
        )}
      </Loaded>
      {dialog === 'create' ? <CreateDatabaseDialog {...common} /> : dialog ? <ChangeDialog {...common} change={dialog} /> : null}
    </Part>
  );
}

function Slots(place: Place) {
  const query = useQuery(slotsQuery(place.project, place.cluster));
  const [deleted, setDeleted] = useState<string>();
  const admin = useMay('admin');
  return (
    <Part title="Replication slots">
      <Loaded query={query} things="the replication slots">
        {(slots) =>
          slots.length === 0 ? (
            <Text c="dimmed">No replication slots. A tool for change data capture creates its own slot, as a user with replication access.</Text>
          ) : (
            <DataTable<ReplicationSlot>
              caption={`Replication slots of ${place.cluster}`}
              table="slots"
              rows={slots}
              columns={[
                { id: 'name', head: 'Name', cell: nameOf },
                { id: 'database', head: 'Database', cell: slotDatabase },
                { id: 'state', head: 'Status', cell: slotState },
                { id: 'failover', head: 'Follows a promotion', cell: (s) => (s.failover ? 'Yes' : 'No') },
                { id: 'retained', head: 'Retained WAL', number: true, cell: retainedText },
              ]}
              id={nameOf}
              name={(s) => `slot ${s.name}`}
              menu={admin ? (s) => [{ label: 'Delete…', danger: true, onClick: () => setDeleted(s.name) }] : undefined}
              card={(s) => card(s.name, `${slotDatabase(s)} · ${slotState(s)} · Retained WAL: ${retainedText(s)}`)}
            />
          )
        }
      </Loaded>
      {deleted === undefined ? null : <DeleteSlotDialog {...place} slot={deleted} onClose={() => setDeleted(undefined)} />}
    </Part>
  );
}
