import { useState, type FormEvent } from 'react';
import { Button, Checkbox, Group, Stack, Text, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { wordOf, type EnumTable } from '~/api/enums';
import type { ConnectionEntry, LoginEntry } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { parse } from '~/shared/lib/time';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { connectionLogQuery, LOG_LINES } from '../queries';
import classes from './AccessPage.module.css';

const endpoints: EnumTable<ConnectionEntry['endpoint'], string> = {
  read_write: 'Read-write',
  read_only: 'Read-only',
  pooled: 'Pooled',
  node: 'Node',
  extra: 'Extra',
};

const outcomes: EnumTable<ConnectionEntry['outcome'], string> = {
  accepted: 'Let through',
  not_allowed: 'Refused: not in the allow-list',
  tls_required: 'Refused: TLS is required',
  handshake_failed: 'TLS handshake failed',
  unavailable: 'Refused: no node was available',
  too_many_connections: 'Refused: too many connections',
};

const encryption = (e: ConnectionEntry) =>
  typeof e.tls === 'boolean' ? (e.tls ? 'TLS' : 'Plain text') : 'Unknown';
const entryKey = (e: ConnectionEntry) =>
  [e.host, e.first_at, e.address, e.endpoint, e.tls, e.outcome].join(' ');

const columns: Column<ConnectionEntry>[] = [
  {
    id: 'at',
    head: 'Last connection',
    sort: (e) => parse(e.last_at),
    cell: (e) => <Time at={e.last_at} />,
  },
  { id: 'count', head: 'Connections', number: true, sort: (e) => e.count, cell: (e) => e.count },
  {
    id: 'address',
    head: 'Client',
    name: true,
    text: (e) => e.address,
    cell: (e) => <code>{e.address}</code>,
  },
  { id: 'endpoint', head: 'Endpoint', cell: (e) => wordOf(endpoints, e.endpoint) },
  { id: 'host', head: 'Host', name: true, cell: (e) => e.host },
  { id: 'tls', head: 'Encryption', cell: encryption },
  { id: 'outcome', head: 'Result', cell: (e) => wordOf(outcomes, e.outcome) },
];

const userOf = (e: LoginEntry) => e.user ?? 'Unknown';
const loginKey = (e: LoginEntry) =>
  JSON.stringify([e.host, e.first_at, e.address, e.endpoint, e.user]);

const loginColumns: Column<LoginEntry>[] = [
  {
    id: 'at',
    head: 'Last login',
    sort: (e) => parse(e.last_at),
    cell: (e) => <Time at={e.last_at} />,
  },
  { id: 'count', head: 'Logins', number: true, sort: (e) => e.count, cell: (e) => e.count },
  {
    id: 'user',
    head: 'User',
    name: true,
    text: userOf,
    cell: (e) => (e.user ? <code>{e.user}</code> : userOf(e)),
  },
  {
    id: 'address',
    head: 'Client',
    name: true,
    text: (e) => e.address,
    cell: (e) => <code>{e.address}</code>,
  },
  { id: 'endpoint', head: 'Endpoint', cell: (e) => wordOf(endpoints, e.endpoint) },
  { id: 'host', head: 'Host', name: true, cell: (e) => e.host },
];

/** The tables of a cluster's connections and logins, which can be filtered by the client's address. */
export function ConnectionLog({ project, cluster }: { project: string; cluster: string }) {
  const [typed, setTyped] = useState('');
  const [address, setAddress] = useState('');
  const [refused, setRefused] = useState(false);
  const query = useQuery(
    connectionLogQuery(project, cluster, {
      address: address || undefined,
      refused: refused ? 'true' : undefined,
    }),
  );
  const filter = (event: FormEvent) => {
    event.preventDefault();
    setAddress(typed.trim());
  };
  return (
    <Stack gap="sm" component="section" aria-label="Log of connections">
      <h2 className={classes.title}>Log of connections</h2>
      <form onSubmit={filter} noValidate>
        <Group gap="sm" align="flex-end">
          <TextInput
            label="Client IP"
            placeholder="192.0.2.7"
            value={typed}
            onChange={(e) => setTyped(e.currentTarget.value)}
            w={200}
            autoComplete="off"
            spellCheck={false}
          />
          <Button type="submit" variant="default">
            Filter
          </Button>
          <Checkbox
            label="Only refused"
            mb={8}
            checked={refused}
            onChange={(e) => setRefused(e.currentTarget.checked)}
          />
        </Group>
      </form>
      <Loaded query={query} things="the log of connections">
        {({ entries, logins, warnings }) => (
          <>
            {(query.error ? [query.error.message, ...warnings] : warnings).map((warning) => (
              <Sentence key={warning} tone="warn">
                <Message text={warning} />
              </Sentence>
            ))}
            {entries.length === 0 ? (
              <Text c="dimmed">No matching connections are in the log.</Text>
            ) : (
              <DataTable
                caption={`Connections to ${cluster}`}
                table="connections"
                rows={entries}
                ownFilters
                partial={entries.length >= LOG_LINES}
                columns={columns}
                id={entryKey}
                name={(e) => `connections from ${e.address}`}
                card={(e) => <Summary entry={e} />}
              />
            )}
            <Text size="sm" c="dimmed">
              A connection with a failed login counts as let through, not as refused. Look for
              failed logins in the cluster’s Logs.
            </Text>
            {logins?.length ? (
              <>
                <h3 className={classes.title}>Logins</h3>
                <DataTable
                  caption={`Logins to ${cluster}`}
                  table="logins"
                  rows={logins}
                  ownFilters
                  partial={logins.length >= LOG_LINES}
                  columns={loginColumns}
                  id={loginKey}
                  name={(e) => `logins from ${e.address}`}
                  card={(e) => <LoginSummary entry={e} />}
                />
                {logins.some((e) => !e.user) ? (
                  <Sentence tone="idle">
                    Mainstay could not read some logins, for example just after its start. Their
                    user is unknown, and so is whether they succeeded.
                  </Sentence>
                ) : null}
              </>
            ) : null}
            <Text size="xs" c="dimmed">
              Connections of one hour that differ only in their time share a row. At most the newest{' '}
              {LOG_LINES} rows are shown.
            </Text>
          </>
        )}
      </Loaded>
    </Stack>
  );
}

function LoginSummary({ entry: e }: { entry: LoginEntry }) {
  return (
    <div>
      <strong>
        {userOf(e)} · {e.address}
      </strong>
      <Text size="xs" c="dimmed">
        {[count(e.count, 'login'), wordOf(endpoints, e.endpoint), e.host].join(' · ')} ·{' '}
        <Time at={e.last_at} />
      </Text>
    </div>
  );
}

function Summary({ entry: e }: { entry: ConnectionEntry }) {
  return (
    <div>
      <strong>
        {e.address} · {wordOf(outcomes, e.outcome)}
      </strong>
      <Text size="xs" c="dimmed">
        {[count(e.count, 'connection'), wordOf(endpoints, e.endpoint), e.host, encryption(e)].join(
          ' · ',
        )}{' '}
        · <Time at={e.last_at} />
      </Text>
    </div>
  );
}
