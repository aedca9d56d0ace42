import { useState } from 'react';
import { Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { SecondFactorPolicy, User } from '~/api/schema';
import { currentOf } from '~/shared/lib/current';
import { count } from '~/shared/lib/bytes';
import { useStanding } from '~/shared/lib/role';
import { parse } from '~/shared/lib/time';
import { useTitle } from '~/shared/lib/title';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DataTable, type Column, type MenuItem } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import {
  peopleQuery,
  secondFactorPolicyQuery,
  useRequireSecondFactor,
  useResetSecondFactor,
} from '../queries';
import { actionsFor, ChangeUserDialog, type UserAction } from './ChangeUserDialog';
import { PasswordLinkDialog } from './PasswordLinkDialog';

const secondFactor = (user: User) => (user.second_factor ? 'Enabled' : 'None');

const note = (user: User) =>
  [user.administrator ? 'administrator' : '', user.disabled_at ? 'disabled' : '']
    .filter(Boolean)
    .join(', ');

const columns: Column<User>[] = [
  { id: 'name', head: 'Name', cell: (user) => user.name },
  { id: 'email', head: 'E-mail', cell: (user) => user.email },
  { id: 'factor', head: 'Second factor', cell: secondFactor },
  {
    id: 'seen',
    head: 'Last seen',
    sort: (user) => parse(user.last_seen_at),
    cell: (user) => <Time at={user.last_seen_at} as="age" none="Never signed in" />,
  },
  { id: 'note', head: 'Note', cell: note },
];

/** The users of all projects, for administrators. */
export function PeoplePage() {
  useTitle('Users');
  const { administrator } = useStanding();
  return (
    <>
      <PageHead title="Users" />
      {administrator ? (
        <People />
      ) : (
        <Sentence tone="idle">Only administrators of the installation see its users.</Sentence>
      )}
    </>
  );
}

function People() {
  const people = useQuery(peopleQuery);
  const policy = useQuery(secondFactorPolicyQuery);
  const [resettingFactor, setResettingFactor] = useState<User>();
  const [resettingPassword, setResettingPassword] = useState<User>();
  const [changing, setChanging] = useState<{ user: User; action: UserAction }>();
  const menu = (user: User): MenuItem[] => [
    { label: 'Reset password…', onClick: () => setResettingPassword(user) },
    {
      label: 'Reset second factor…',
      danger: true,
      blocked: user.second_factor ? undefined : `${user.name} has no second factor.`,
      onClick: () => setResettingFactor(user),
    },
    ...actionsFor(user).map((action) => ({
      label: `${action.label}…`,
      danger: action.danger,
      onClick: () => setChanging({ user, action }),
    })),
  ];
  return (
    <Stack gap="lg">
      <Loaded query={policy} things="the policy for second factors">
        {(found) => <Policy policy={found} />}
      </Loaded>
      <Loaded query={people} things="the users">
        {(users) => (
          <DataTable
            caption="Users"
            table="people"
            rows={users}
            columns={columns}
            id={(user) => user.id}
            name={(user) => user.name}
            menu={menu}
            card={(user) => (
              <div>
                <Text fw={500}>{user.name}</Text>
                <Text size="sm" c="dimmed">
                  {user.email} · Second factor: {secondFactor(user)}
                  {note(user) ? ` · ${note(user)}` : null}
                </Text>
              </div>
            )}
          />
        )}
      </Loaded>
      {resettingPassword ? (
        <PasswordLinkDialog
          member={currentOf(resettingPassword, people.data)}
          onClose={() => setResettingPassword(undefined)}
        />
      ) : null}
      {changing ? (
        <ChangeUserDialog
          action={changing.action}
          user={currentOf(changing.user, people.data)}
          onClose={() => setChanging(undefined)}
        />
      ) : null}
      {resettingFactor ? (
        <ResetDialog
          user={currentOf(resettingFactor, people.data)}
          onClose={() => setResettingFactor(undefined)}
        />
      ) : null}
    </Stack>
  );
}

/** Says whether signing in needs a second factor, with the button that changes this. */
function Policy({ policy }: { policy: SecondFactorPolicy }) {
  const [asking, setAsking] = useState(false);
  const change = (
    <ActButton variant="default" size="compact-sm" onClick={() => setAsking(true)}>
      {policy.required ? 'Make optional…' : 'Require…'}
    </ActButton>
  );
  return (
    <>
      <Sentence tone={policy.required ? 'good' : 'idle'} banner action={change}>
        {policy.required
          ? 'Every sign-in with a password needs a second factor.'
          : 'The second factor is optional.'}
      </Sentence>
      {asking ? <PolicyDialog policy={policy} onClose={() => setAsking(false)} /> : null}
    </>
  );
}

function PolicyDialog({ policy, onClose }: { policy: SecondFactorPolicy; onClose: () => void }) {
  // The dialog keeps its meaning if somebody else changes the policy meanwhile.
  const [required] = useState(!policy.required);
  const act = useRequireSecondFactor();
  const title = required ? 'Require a second factor' : 'Make the second factor optional';
  const without = policy.users_without;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={title}
      action={required ? 'Require' : 'Make optional'}
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(required, { onSuccess: onClose })}
    >
      <Text>
        {required
          ? 'Users without a second factor must set one up when they sign in with a password. API tokens keep working.'
          : 'Users keep their second factors, and can disable them.'}
      </Text>
      {required && without.length > 0 ? (
        <Sentence tone="warn">
          This signs out {count(without.length, 'user')} now: {without.join(', ')}.
        </Sentence>
      ) : null}
    </ConfirmDialog>
  );
}

function ResetDialog({ user, onClose }: { user: User; onClose: () => void }) {
  const act = useResetSecondFactor();
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Reset the second factor of ${user.name}`}
      action="Reset second factor"
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(user.id, { onSuccess: onClose })}
    >
      <Text>
        The authenticator app and recovery codes of {user.name} stop working, and all sessions end.
        Whoever knows the password can then sign in, so check that {user.name} really asked for
        this.
      </Text>
    </ConfirmDialog>
  );
}
