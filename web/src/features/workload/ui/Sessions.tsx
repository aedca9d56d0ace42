import { useState } from 'react';
import { Card, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { wordOf } from '~/api/enums';
import { isProblem } from '~/api/problem';
import type { Cluster, DbSession } from '~/api/schema';
import { say } from '~/shared/lib/announce';
import { count } from '~/shared/lib/bytes';
import { useMay } from '~/shared/lib/role';
import { duration } from '~/shared/lib/time';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DataTable, type Column, type MenuItem, type Sort } from '~/shared/ui/DataTable';
import { Duration } from '~/shared/ui/Duration';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { ErrorMessage } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { blockers, sessionKey, stateTitles, type Blocker } from '../model';
import { sessionsQuery, useEndSession, type Ending } from '../queries';
import { QueryText, Warnings } from './parts';
import classes from './Activity.module.css';

/** The server lists at most so many sessions of each node. */
const MAX_SESSIONS = 500;

/**
 * How many prepared transactions, blocking sessions, and waiting sessions of each are shown above the table. The table has all sessions.
 */
const MAX_HIGHLIGHTED = 5;

const waitsFor = (s: DbSession) =>
  [...s.blocked_by, ...(s.blocked_by_prepared ? ['a prepared transaction'] : [])].join(', ');
const state = (s: DbSession) =>
  waitsFor(s) ? `Blocked by ${waitsFor(s)}` : wordOf(stateTitles, s.state);
const stateFor = (s: DbSession) => `${state(s)} for ${duration(s.seconds)}`;
const origin = (s: DbSession) => [s.database, s.application].filter(Boolean).join(' · ');
/** A session of the pooler serves several clients in turn. */
const clientAddress = ({ client }: DbSession) =>
  client ? (client.address ?? 'Connection pooler') : 'Unknown';
const encryption = ({ client }: DbSession) =>
  typeof client?.tls === 'boolean' ? (client.tls ? 'TLS' : 'Plain text') : undefined;

const columns: Column<DbSession>[] = [
  { id: 'id', head: 'Session', name: true, sort: (s) => s.id, cell: (s) => s.id },
  { id: 'node', head: 'Node', name: true, sort: (s) => s.node, cell: (s) => s.node },
  {
    id: 'user',
    head: 'User',
    text: (s) => s.user,
    cell: (s) => (
      <>
        {s.user}
        <span className={classes.dim}>{origin(s)}</span>
      </>
    ),
  },
  {
    id: 'client',
    head: 'Client',
    text: clientAddress,
    cell: (s) => (
      <>
        {clientAddress(s)}
        <span className={classes.dim}>{encryption(s)}</span>
      </>
    ),
  },
  {
    id: 'state',
    head: 'State',
    width: 150,
    text: (s) => s.state.replaceAll('_', ' '),
    cell: (s) => (
      <>
        {state(s)}
        <span className={classes.dim}>{s.wait}</span>
      </>
    ),
  },
  {
    id: 'seconds',
    head: 'Duration',
    number: true,
    sort: (s) => s.seconds,
    cell: (s) => <Duration seconds={s.seconds} />,
  },
  {
    id: 'transaction',
    head: 'Transaction',
    number: true,
    sort: (s) => s.transaction_seconds,
    cell: (s) => <Duration seconds={s.transaction_seconds} none="No open transaction" />,
  },
  {
    id: 'query',
    head: 'Current or last query',
    width: 280,
    text: (s) => s.query,
    cell: (s) => <QueryText text={s.query} />,
  },
];

/**
 * Lists the client sessions of a cluster, with those that block others above the table. Operators can cancel a query or terminate a
 * session.
 */
export function Sessions({ project, cluster }: { project: string; cluster: Cluster }) {
  const query = useQuery(sessionsQuery(project, cluster.name));
  const [sort, setSort] = useState<Sort>();
  const [ending, setEnding] = useState<{ session: DbSession; verb: Ending }>();
  // A session's number is unique only on its node. If the session has ended, the dialog shows it as it was chosen.
  const currentSession = (chosen: DbSession) =>
    query.data?.sessions.find(
      ({ id, node, user }) => id === chosen.id && node === chosen.node && user === chosen.user,
    ) ?? chosen;
  const mayEnd = useMay('operator');
  const menu = (session: DbSession): MenuItem[] => [
    {
      label: 'Cancel query…',
      blocked: session.state.startsWith('idle') ? 'No query is running.' : undefined,
      onClick: () => setEnding({ session, verb: 'cancel' }),
    },
    {
      label: 'Terminate session…',
      danger: true,
      onClick: () => setEnding({ session, verb: 'terminate' }),
    },
  ];
  return (
    <Loaded query={query} things="the sessions">
      {({ sessions, prepared_transactions: prepared = [], warnings }) => (
        <Stack gap="md">
          {query.error ? (
            <Sentence tone="unknown">
              Sessions as of <Time at={query.dataUpdatedAt} as="seconds" />.{' '}
              <ErrorMessage error={query.error} />
            </Sentence>
          ) : null}
          <Warnings warnings={warnings} />
          {prepared.slice(0, MAX_HIGHLIGHTED).map((p) => (
            <Sentence key={`${p.node} ${p.name}`} tone="idle">
              Transaction {p.name} on {p.node} is prepared
              {typeof p.seconds === 'number' ? ` for ${duration(p.seconds)}` : ''} and keeps its
              locks. To roll it back, run <code>{p.rollback}</code>
              {p.database ? ` in database ${p.database}` : ''}.
            </Sentence>
          ))}
          {blockers(sessions)
            .slice(0, MAX_HIGHLIGHTED)
            .map((blocker) => (
              <Blocking
                key={sessionKey(blocker)}
                blocker={blocker}
                onTerminate={(session) => setEnding({ session, verb: 'terminate' })}
              />
            ))}
          {sessions.length === 0 ? (
            <EmptyState>No client is connected.</EmptyState>
          ) : (
            <DataTable
              caption={`Sessions of ${cluster.name}`}
              table="db-sessions"
              rows={sessions}
              partial={(query.data?.sessions.length ?? 0) >= MAX_SESSIONS}
              columns={cluster.nodes.length > 1 ? columns : columns.filter((c) => c.id !== 'node')}
              id={sessionKey}
              name={(s) => `session ${s.id}`}
              menu={mayEnd ? menu : undefined}
              sort={sort}
              onSort={setSort}
              card={(s) => <Summary session={s} />}
            />
          )}
          <Text size="xs" c="dimmed">
            {count(sessions.length, 'session')}. Refreshed every 3 seconds.
          </Text>
          {ending ? (
            <EndDialog
              project={project}
              cluster={cluster.name}
              session={currentSession(ending.session)}
              verb={ending.verb}
              onClose={() => setEnding(undefined)}
            />
          ) : null}
        </Stack>
      )}
    </Loaded>
  );
}

function Summary({ session: s }: { session: DbSession }) {
  return (
    <div>
      <strong>
        Session {s.id} · {s.user}
      </strong>
      <span className={classes.dim}>
        {[stateFor(s), s.node, origin(s), s.client && clientAddress(s), encryption(s)]
          .filter(Boolean)
          .join(' · ')}
      </span>
      <QueryText text={s.query} />
    </div>
  );
}

/** The card of a session that blocks others, with the sessions that wait for it. */
function Blocking({
  blocker: { id, node, session, waiting },
  onTerminate,
}: {
  blocker: Blocker;
  onTerminate: (session: DbSession) => void;
}) {
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label={`Blocked by session ${id} on ${node}`}
    >
      <Stack gap="sm">
        <Sentence
          tone="warn"
          action={
            session ? (
              <ActButton
                needs="operator"
                size="compact-md"
                variant="default"
                onClick={() => onTerminate(session)}
              >
                Terminate session…
              </ActButton>
            ) : undefined
          }
        >
          Session {id}
          {session ? ` of ${session.user}` : ''} blocks {count(waiting.length, 'session')}.
        </Sentence>
        {session ? (
          <Summary session={session} />
        ) : (
          <Text c="dimmed">
            It is not a client session. It may belong to a backup or to the database server.
          </Text>
        )}
        <ul className={classes.waiting} aria-label="Waiting sessions">
          {waiting.slice(0, MAX_HIGHLIGHTED).map((s) => (
            <li key={s.id}>
              <Summary session={s} />
            </li>
          ))}
          {waiting.length > MAX_HIGHLIGHTED ? (
            <li>and {waiting.length - MAX_HIGHLIGHTED} more</li>
          ) : null}
        </ul>
      </Stack>
    </Card>
  );
}

const words = {
  cancel: {
    title: 'Cancel the query of',
    action: 'Cancel query',
    says: 'The running query will fail with an error. The client stays connected.',
    done: 'Query cancelled',
  },
  terminate: {
    title: 'Terminate',
    action: 'Terminate session',
    says: 'The connection will be closed, and an open transaction will be rolled back.',
    done: 'Session terminated',
  },
};

/** Confirms cancelling a query or terminating a session, and says so if the session has ended meanwhile. */
function EndDialog({
  project,
  cluster,
  session,
  verb,
  onClose,
}: {
  project: string;
  cluster: string;
  session: DbSession;
  verb: Ending;
  onClose: () => void;
}) {
  const end = useEndSession(project, cluster, session, verb);
  const { title, action, says, done } = words[verb];
  const frame = { opened: true, onClose, title: `${title} session ${session.id}` };
  if (isProblem(end.error, 404) && end.error.code === 'session_ended') {
    return (
      <ConfirmDialog {...frame} action="Close" result onConfirm={onClose}>
        <div role="alert">
          <Sentence tone="idle">Session {session.id} has already ended.</Sentence>
        </div>
      </ConfirmDialog>
    );
  }
  const ended = () => {
    say(done);
    onClose();
  };
  return (
    <ConfirmDialog
      {...frame}
      action={action}
      dismiss={verb === 'cancel' ? 'Keep running' : undefined}
      danger={verb === 'terminate'}
      busy={end.isPending}
      error={end.error}
      onConfirm={() => end.mutate(undefined, { onSuccess: ended })}
    >
      <Summary session={session} />
      <Text>{says}</Text>
    </ConfirmDialog>
  );
}
