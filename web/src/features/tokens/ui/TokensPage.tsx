import { useState } from 'react';
import { Group, Text } from '@mantine/core';
import { IconPlus } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import type { Token } from '~/api/schema';
import { currentOf } from '~/shared/lib/current';
import { actorName } from '~/shared/lib/actor';
import { serverNow, useNow } from '~/shared/lib/now';
import { parse } from '~/shared/lib/time';
import { useTitle } from '~/shared/lib/title';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DataTable, type Column, type MenuItem } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Badge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import { accessText, inOrder, tokenLook } from '../model';
import { tokensQuery, useRevokeToken } from '../queries';
import { CreateTokenDialog } from './CreateTokenDialog';
import { LimitsDialog } from './LimitsDialog';

/**
 * The page that lists, creates and revokes the API tokens of a project. A token with `copies` works only on masked copies of one cluster,
 * within those limits.
 */
export function TokensPage() {
  const { project } = useParams({ from: '/shell/p/$project/tokens' });
  useTitle('Tokens', project);
  useNow(60_000);
  const query = useQuery(tokensQuery(project));
  const [creating, setCreating] = useState(false);
  const [toRevoke, setRevoking] = useState<Token>();
  const [toShow, setShowingLimits] = useState<Token>();
  const revoking = toRevoke && currentOf(toRevoke, query.data?.items);
  const showingLimits = toShow && currentOf(toShow, query.data?.items);
  const create = (
    <ActButton
      needs="owner"
      leftSection={<IconPlus size={16} stroke={1.75} />}
      onClick={() => setCreating(true)}
    >
      Create token
    </ActButton>
  );
  const menu = (t: Token): MenuItem[] => [
    ...(t.copies ? [{ label: 'Show limits', onClick: () => setShowingLimits(t) }] : []),
    {
      label: 'Revoke…',
      danger: true,
      blocked: t.revoked_at ? 'This token is already revoked.' : undefined,
      onClick: () => setRevoking(t),
    },
  ];
  return (
    <>
      <PageHead title="Tokens">{create}</PageHead>
      <Loaded query={query} things="the tokens">
        {({ items }) =>
          items.length === 0 ? (
            <EmptyState action={create}>
              No tokens in {project}. A token gives a program API access with the permissions of a
              role.
            </EmptyState>
          ) : (
            <DataTable
              caption="Tokens"
              table="tokens"
              rows={inOrder(items, serverNow())}
              columns={columns()}
              id={(t) => t.id}
              name={(t) => t.name}
              menu={menu}
              card={(t) => (
                <>
                  <Group justify="space-between" wrap="nowrap" gap="sm">
                    <Text fw={500}>{t.name}</Text>
                    <Badge look={tokenLook(t, serverNow())} />
                  </Group>
                  <Text size="sm" c="dimmed">
                    {accessText(t)} ·{' '}
                    {t.last_used_at ? (
                      <>
                        last used <Time at={t.last_used_at} as="age" />
                      </>
                    ) : (
                      'never used'
                    )}
                    <br />
                    Expires: {expiry(t)}
                  </Text>
                </>
              )}
            />
          )
        }
      </Loaded>
      {creating ? <CreateTokenDialog project={project} onClose={() => setCreating(false)} /> : null}
      {showingLimits?.copies ? (
        <LimitsDialog
          name={showingLimits.name}
          limits={showingLimits.copies}
          onClose={() => setShowingLimits(undefined)}
        />
      ) : null}
      {revoking ? (
        <RevokeDialog project={project} token={revoking} onClose={() => setRevoking(undefined)} />
      ) : null}
    </>
  );
}

function columns(): Column<Token>[] {
  return [
    { id: 'name', head: 'Name', cell: (t) => t.name },
    {
      id: 'state',
      head: 'State',
      text: (t) => tokenLook(t, serverNow()).word,
      cell: (t) => <Badge look={tokenLook(t, serverNow())} />,
    },
    { id: 'role', head: 'Role', cell: accessText },
    { id: 'project', head: 'Project', cell: (t) => t.project_name ?? 'all' },
    {
      id: 'created',
      head: 'Created',
      sort: (t) => parse(t.created_at),
      cell: (t) => <Time at={t.created_at} />,
    },
    { id: 'by', head: 'Created by', cell: (t) => (t.made_by ? actorName(t.made_by) : 'No user') },
    {
      id: 'used',
      head: 'Last used',
      sort: (t) => parse(t.last_used_at),
      cell: (t) => <Time at={t.last_used_at} as="age" none="Never used" />,
    },
    {
      id: 'expires',
      head: 'Expires',
      sort: (t) => parse(t.expires_at),
      cell: expiry,
    },
    {
      id: 'revoked',
      head: 'Revoked',
      sort: (t) => parse(t.revoked_at),
      cell: (t) => (t.revoked_at ? <Time at={t.revoked_at} /> : ''),
    },
  ];
}

function RevokeDialog({
  project,
  token,
  onClose,
}: {
  project: string;
  token: Token;
  onClose: () => void;
}) {
  const act = useRevokeToken(project);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Revoke ${token.name}`}
      action="Revoke token"
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(token.id, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        Programs that use this token lose access immediately.{' '}
        {token.last_used_at ? (
          <>
            The token was last used <Time at={token.last_used_at} as="age" />.
          </>
        ) : (
          'The token was never used.'
        )}{' '}
        {token.administrator
          ? 'This is an administrator token. Make sure that you can sign in without it.'
          : ''}
      </p>
    </ConfirmDialog>
  );
}

function expiry(token: Token) {
  return token.expires_at ? <Time at={token.expires_at} /> : 'Never';
}
