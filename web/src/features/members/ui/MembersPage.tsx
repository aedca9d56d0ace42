import { useState, type ReactNode } from 'react';
import { Group, NativeSelect, Stack, Text } from '@mantine/core';
import { IconPlus } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import type { Member, Role } from '~/api/schema';
import { currentOf } from '~/shared/lib/current';
import { useMay, useStanding } from '~/shared/lib/role';
import { parse } from '~/shared/lib/time';
import { useTitle } from '~/shared/lib/title';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DataTable, type Column, type MenuItem } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { PlanText } from '~/shared/ui/PlanText';
import { ActButton } from '~/shared/ui/RoleGate';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { roles } from '../model';
import { membersQuery, removalPlanQuery, useRemoveMember, useSetRole } from '../queries';
import { Invitations } from './Invitations';
import { InviteDialog } from './InviteDialog';
import { PasswordLinkDialog } from './PasswordLinkDialog';
import { RolesTable } from './RolesTable';

/** The page that lists the members of a project with their roles. Owners can invite and remove members and change roles. */
export function MembersPage() {
  const { project } = useParams({ from: '/shell/p/$project/members' });
  useTitle('Members', project);
  const owner = useMay('owner');
  const query = useQuery(membersQuery(project));
  const change = useSetRole(project);
  const [inviting, setInviting] = useState(false);
  const [removing, setRemoving] = useState<Member>();
  const [resettingPassword, setResettingPassword] = useState<Member>();
  const { administrator } = useStanding();
  const members = query.data?.items ?? [];
  const invite = (
    <ActButton
      needs="owner"
      leftSection={<IconPlus size={16} stroke={1.75} />}
      onClick={() => setInviting(true)}
    >
      Invite member
    </ActButton>
  );
  // Returns why the member's role cannot be changed and the member cannot be removed, or `undefined`.
  const lockReason = (m: Member) =>
    m.direct_role === null ? 'This role comes from a group of the identity provider.' : undefined;
  const role = (m: Member) => {
    const why = lockReason(m);
    if (!owner || why) return <span title={why}>{m.role}</span>;
    return (
      <NativeSelect
        size="xs"
        aria-label={`Role of ${m.name}`}
        data={[...roles]}
        value={m.direct_role ?? m.role}
        disabled={change.isPending}
        onChange={(e) => change.mutate({ user: m.id, role: e.currentTarget.value as Role })}
      />
    );
  };
  const menu = (m: Member): MenuItem[] => [
    ...(administrator
      ? [{ label: 'Reset password…', onClick: () => setResettingPassword(m) }]
      : []),
    { label: 'Remove…', danger: true, blocked: lockReason(m), onClick: () => setRemoving(m) },
  ];
  return (
    <>
      <PageHead title="Members">{invite}</PageHead>
      <Stack gap="lg">
        <ActError error={change.error} />
        <Loaded query={query} things="the members">
          {({ items }) =>
            items.length === 0 ? (
              <EmptyState>
                {project} has no members yet. Only administrators have access.
              </EmptyState>
            ) : (
              <DataTable
                caption="Members"
                table="members"
                rows={items}
                columns={columns(role)}
                id={(m) => m.id}
                name={(m) => m.name}
                menu={owner ? menu : undefined}
                card={(m) => (
                  <Group justify="space-between" gap="sm">
                    <div>
                      <Text fw={500}>{m.name}</Text>
                      <Text size="sm" c="dimmed">
                        {m.email}
                        {note(m) ? ` · ${note(m)}` : null}
                      </Text>
                    </div>
                    {role(m)}
                  </Group>
                )}
              />
            )
          }
        </Loaded>
        {owner ? <Invitations project={project} /> : null}
        <RolesTable />
      </Stack>
      {inviting ? <InviteDialog project={project} onClose={() => setInviting(false)} /> : null}
      {resettingPassword ? (
        <PasswordLinkDialog
          member={currentOf(resettingPassword, members)}
          onClose={() => setResettingPassword(undefined)}
        />
      ) : null}
      {removing ? (
        <RemoveDialog
          project={project}
          member={currentOf(removing, members)}
          onClose={() => setRemoving(undefined)}
        />
      ) : null}
    </>
  );
}

const note = (m: Member) =>
  [
    m.sso_role ? `${m.sso_role} by group` : '',
    m.administrator ? 'administrator' : '',
    m.disabled ? 'cannot sign in' : '',
  ]
    .filter(Boolean)
    .join(', ');

function columns(role: (m: Member) => ReactNode): Column<Member>[] {
  return [
    { id: 'name', head: 'Name', cell: (m) => m.name },
    { id: 'email', head: 'E-mail', cell: (m) => m.email },
    { id: 'role', head: 'Role', text: (m) => m.role, cell: role },
    {
      id: 'seen',
      head: 'Last seen',
      sort: (m) => parse(m.last_seen_at),
      cell: (m) => <Time at={m.last_seen_at} as="age" none="Never signed in" />,
    },
    { id: 'note', head: 'Note', cell: note },
  ];
}

function RemoveDialog({
  project,
  member,
  onClose,
}: {
  project: string;
  member: Member;
  onClose: () => void;
}) {
  const act = useRemoveMember(project);
  const plan = useQuery(removalPlanQuery(project, member.id));
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${member.name}`}
      action="Remove member"
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(member.id, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        {member.sso_role
          ? `${member.name} keeps the role ${member.sso_role} through a group of the identity provider.`
          : `${member.name} will lose access to the project ${project} immediately.`}{' '}
        Their past actions stay in the audit log.
      </p>
      {plan.isPending ? (
        <Waiting />
      ) : plan.data ? (
        <PlanText plan={plan.data} />
      ) : (
        <ActError error={plan.error} />
      )}
    </ConfirmDialog>
  );
}
