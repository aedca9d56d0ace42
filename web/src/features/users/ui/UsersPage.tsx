import { useState } from 'react';
import { Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { DbUser } from '~/api/schema';
import { useEngine } from '~/features/clusters';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { serverNow, useNow } from '~/shared/lib/now';
import { useMay } from '~/shared/lib/role';
import { parse } from '~/shared/lib/time';
import { DataTable, type MenuItem } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { Time } from '~/shared/ui/Time';
import { accessText, limitsText, scopeText, statusText } from '../model';
import { usersQuery, type Change } from '../queries';
import { scopeOf } from '../scopes';
import { CreateUserDialog } from './CreateUserDialog';
import { CredentialsDialog } from './CredentialsDialog';
import { ChangeDialog } from './dialogs';
import { EditUserDialog } from './EditUserDialog';
import { card, nameOf, Part } from './parts';

/** The page that lists and manages the database users of a cluster. */
export function UsersPage() {
  return <EngineTab title="Users" needs="users" page={Users} />;
}

const status = (user: DbUser) => statusText(user, serverNow());

/** The name to log in with, and whether an old password works too. */
function Login({ user }: { user: DbUser }) {
  useNow(10_000);
  const until = user.old_password_until;
  return (
    <>
      {user.login ?? user.name}
      {until ? (
        <>
          {Date.parse(until) > serverNow()
            ? ' · Old password until '
            : ' · Old password not removed yet, due '}
          <Time at={until} />
        </>
      ) : null}
    </>
  );
}

function Expiry({ user }: { user: DbUser }) {
  return user.expires_at ? <Time at={user.expires_at} /> : 'Never';
}

function LastLogin({ user }: { user: DbUser }) {
  if (!user.last_login_at) return <>{user.last_login_certain ? 'None recorded' : 'Unknown'}</>;
  return (
    <>
      <Time at={user.last_login_at} /> from {user.last_login_address}
      {user.last_login_certain ? null : ', or later'}
    </>
  );
}

function Users({ project, cluster }: TabProps) {
  const place = { project, cluster: cluster.name };
  const scope = scopeOf(useEngine(project, cluster));
  useNow(10_000);
  const query = useQuery(usersQuery(place.project, place.cluster));
  const [dialog, setDialog] = useState<
    | Change
    | { verb: 'create' }
    | { verb: 'edit'; user: DbUser }
    | { verb: 'credentials'; name: string }
  >();
  const admin = useMay('admin');
  const common = { ...place, onClose: () => setDialog(undefined) };
  const menu = (user: DbUser): MenuItem[] => {
    const { name, disabled } = user;
    return [
      { label: 'Show credentials', onClick: () => setDialog({ verb: 'credentials', name }) },
      { label: 'Change access and limits…', onClick: () => setDialog({ verb: 'edit', user }) },
      { label: 'Rotate password…', onClick: () => setDialog({ verb: 'rotate', name }) },
      ...(user.old_password_until
        ? [{ label: 'End old password…', onClick: () => setDialog({ verb: 'end-overlap', name }) }]
        : []),
      {
        label: disabled ? 'Enable…' : 'Disable…',
        onClick: () => setDialog({ verb: disabled ? 'enable' : 'disable', name }),
      },
      {
        label: 'Delete…',
        danger: true,
        divided: true,
        onClick: () => setDialog({ verb: 'delete', name }),
      },
    ];
  };
  return (
    <Part
      title="Database users"
      action="Create user"
      onAction={() => setDialog({ verb: 'create' })}
    >
      <Loaded query={query} things="the users">
        {(users) =>
          users.length === 0 ? (
            <Text c="dimmed">
              No users besides the cluster’s own user. Its credentials are on the Overview page.
            </Text>
          ) : (
            <DataTable<DbUser>
              caption={`Users of ${place.cluster}`}
              table="db-users"
              rows={users}
              columns={[
                { id: 'name', head: 'Name', cell: nameOf },
                { id: 'access', head: 'Access', cell: (u) => accessText(u) },
                {
                  id: 'scope',
                  head: scope.things.charAt(0).toUpperCase() + scope.things.slice(1),
                  cell: (u) => scopeText(u, scope),
                },
                { id: 'status', head: 'Status', cell: status },
                {
                  id: 'expires',
                  head: 'Expires',
                  sort: (u) => parse(u.expires_at),
                  cell: (u) => <Expiry user={u} />,
                },
                ...(scope.hasLimits ? [{ id: 'limits', head: 'Limits', cell: limitsText }] : []),
                { id: 'login', head: 'Login', cell: (u) => <Login user={u} /> },
                {
                  id: 'last-login',
                  head: 'Last login',
                  sort: (u) => parse(u.last_login_at),
                  cell: (u) => <LastLogin user={u} />,
                },
                {
                  id: 'created',
                  head: 'Created',
                  sort: (u) => parse(u.created_at),
                  cell: (u) => <Time at={u.created_at} as="age" />,
                },
              ]}
              id={nameOf}
              name={(u) => `user ${u.name}`}
              menu={admin ? menu : undefined}
              flashOn={status}
              card={(u) =>
                card(
                  u.name,
                  <>
                    {`${accessText(u)} · ${scopeText(u, scope)} · ${status(u)} · Login: `}
                    <Login user={u} />
                    <br />
                    Expires: <Expiry user={u} /> · Last login: <LastLogin user={u} />
                  </>,
                )
              }
            />
          )
        }
      </Loaded>
      {dialog?.verb === 'create' ? (
        <CreateUserDialog {...common} scope={scope} />
      ) : dialog?.verb === 'edit' ? (
        <EditUserDialog {...common} scope={scope} user={dialog.user} />
      ) : dialog?.verb === 'credentials' ? (
        <CredentialsDialog {...common} user={dialog.name} />
      ) : dialog ? (
        <ChangeDialog {...common} change={dialog} />
      ) : null}
    </Part>
  );
}
