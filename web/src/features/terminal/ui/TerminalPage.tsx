import { useCallback, useEffect, useRef, useState } from 'react';
import { ActionIcon, Button, NativeSelect, Stack, Text } from '@mantine/core';
import { IconTextDecrease, IconTextIncrease } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useNavigate, useParams, useSearch } from '@tanstack/react-router';
import { useConnection } from '~/api/connection';
import type { Cluster } from '~/api/schema';
import { clusterQuery, useEngine } from '~/features/clusters';
import { databasesQuery } from '~/features/users';
import { useMay, useStanding } from '~/shared/lib/role';
import { useTitle } from '~/shared/lib/title';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { useLeaveQuestion } from '~/shared/ui/useLeaveGuard';
import { blocked, endSentence, nodeOf } from '../model/words';
import type { TerminalSearch } from '../search';
import { TouchKeys } from './TouchKeys';
import { useConsole, type State } from './useConsole';
import classes from './TerminalPage.module.css';

const ROUTE = '/shell/p/$project/clusters/$cluster/terminal';
/** The font sizes to choose from, in px. */
const SIZES = [11, 12, 13, 14, 16, 18, 20];

/** The page with a database console for one node of a cluster. It needs the admin role. */
export function TerminalPage() {
  const { project, cluster: name } = useParams({ from: ROUTE });
  useTitle(name, 'Terminal');
  const { data: cluster } = useQuery(clusterQuery(project, name));
  const { role } = useStanding();
  const admin = useMay('admin');
  if (!cluster) return <Waiting />;
  if (!admin)
    return <EmptyState>The terminal requires the admin role. Your role is {role}.</EmptyState>;
  return <ConsolePanel project={project} cluster={cluster} />;
}

/** The console with its toolbar. The node and the database are kept in the URL, and cannot be changed during a session. */
function ConsolePanel({ project, cluster }: { project: string; cluster: Cluster }) {
  const search = useSearch({ from: ROUTE });
  const navigate = useNavigate();
  const [size, setSize] = useState(13);
  const sessionButton = useRef<HTMLDivElement>(null);
  // Moves the focus out of the terminal, to the button that opens or ends the session.
  const focusSessionButton = useCallback(
    () => sessionButton.current?.querySelector('button')?.focus(),
    [],
  );
  const host = useRef<HTMLDivElement>(null);
  const shell = useConsole(host, size, focusSessionButton);
  const { state } = shell;
  const guard = useLeaveQuestion(
    shell.hasUnsentLines,
    'Some of the pasted lines have not run yet. If you leave, they will not run.',
  );
  // A promotion changes the default node, but not that of an open session.
  const node = nodeOf(cluster, state.is === 'open' ? state.opened.node : search.node);
  const open = () =>
    node &&
    shell.open({ project, cluster: cluster.name, node: node.name, database: search.database });
  const isOpen = state.is === 'open' || state.is === 'opening';
  // If the focus is lost when the session ends, it goes to the button that opens the console again.
  useEffect(() => {
    if (state.is === 'ended' && document.activeElement === document.body) focusSessionButton();
  }, [state.is, focusSessionButton]);
  const choose = (part: TerminalSearch) =>
    void navigate({ to: '.', search: { ...search, ...part }, replace: true });
  const hasDatabases = useEngine(project, cluster)?.capabilities.includes('databases') ?? false;
  const { data: databases = [] } = useQuery({
    ...databasesQuery(project, cluster.name),
    enabled: hasDatabases && ['running', 'degraded'].includes(cluster.status),
    staleTime: 'static',
  });
  const databaseNames = [
    ...new Set([...databases.map((d) => d.name), ...(search.database ? [search.database] : [])]),
  ];
  return (
    <Stack gap="sm">
      <div className={classes.bar}>
        <NativeSelect
          aria-label="Node"
          value={node?.name ?? ''}
          disabled={isOpen}
          data={cluster.nodes.map((n) => ({
            value: n.name,
            label: `${n.name} · ${n.role === 'primary' ? 'primary, read-write' : n.role}`,
          }))}
          onChange={(e) => choose({ node: e.currentTarget.value })}
        />
        {databaseNames.length > 1 || search.database ? (
          <NativeSelect
            aria-label="Database"
            maw="100%"
            value={search.database ?? databases.find((d) => d.default)?.name}
            disabled={isOpen}
            data={databaseNames}
            onChange={(e) => choose({ database: e.currentTarget.value })}
          />
        ) : null}
        <div className={classes.state}>
          <SessionStatus state={state} />
        </div>
        {state.is === 'closed' ? null : (
          <>
            <FontSizeButtons size={size} to={setSize} />
            <Button variant="default" onClick={shell.copy}>
              Copy all
            </Button>
            <Button variant="default" onClick={shell.clear} disabled={state.is !== 'open'}>
              Clear
            </Button>
          </>
        )}
        <div ref={sessionButton}>
          {isOpen ? (
            <Button variant="default" onClick={shell.close}>
              End session
            </Button>
          ) : (
            <ActButton needs="admin" blocked={blocked(cluster, node)} onClick={open}>
              {state.is === 'closed' ? 'Open console' : 'Open again'}
            </ActButton>
          )}
        </div>
      </div>
      <EndNotice state={state} node={node?.name} />
      <div
        ref={host}
        className={classes.screen}
        data-empty={state.is === 'closed' || undefined}
        data-testid="terminal-screen"
      />
      {state.is === 'open' ? <TouchKeys press={shell.keys} /> : null}
      <Footer state={state} />
      {guard}
    </Stack>
  );
}

function FontSizeButtons({ size, to }: { size: number; to: (size: number) => void }) {
  const at = SIZES.indexOf(size);
  const icon = { size: 16, stroke: 1.75 };
  const step = (by: number) => to(SIZES[at + by] ?? size);
  return (
    <>
      <ActionIcon
        variant="default"
        size={36}
        aria-label="Smaller text"
        disabled={at <= 0}
        onClick={() => step(-1)}
      >
        <IconTextDecrease {...icon} />
      </ActionIcon>
      <ActionIcon
        variant="default"
        size={36}
        aria-label="Larger text"
        disabled={at >= SIZES.length - 1}
        onClick={() => step(1)}
      >
        <IconTextIncrease {...icon} />
      </ActionIcon>
    </>
  );
}

/** Says to which node the session is connected, and whether it is read-only or in a transaction. */
function SessionStatus({ state }: { state: State }) {
  if (state.is === 'opening') return <>Opening…</>;
  if (state.is !== 'open') return null;
  return (
    <>
      {state.opened.writable ? null : 'This replica is read-only. '}
      {state.inTransaction ? 'A transaction is open. ' : null}
      Connected to {state.opened.node} since <Time at={state.since} as="wall" />
    </>
  );
}

/** Says why the session has ended, and after a lost connection whether the console can be opened again. */
function EndNotice({ state, node }: { state: State; node: string | undefined }) {
  const { link } = useConnection();
  if (state.is !== 'ended') return null;
  const lostServer = ['lost', 'server_stops'].includes(state.ended.code);
  if (lostServer && link === 'offline')
    return (
      <Sentence tone="unknown">
        {endSentence(state.ended)} You can open the console again when Mainstay responds.
      </Sentence>
    );
  if (lostServer)
    return (
      <Sentence tone="warn">
        {endSentence(state.ended)} Open the console again to continue{node ? ` on ${node}` : ''}.
      </Sentence>
    );
  const tone = state.ended.code === 'closed' || state.ended.code === 'idle' ? 'idle' : 'warn';
  return <Sentence tone={tone}>{endSentence(state.ended)}</Sentence>;
}

function Footer({ state }: { state: State }) {
  if (state.is === 'closed') {
    return (
      <Text c="dimmed" maw="72ch">
        A database console that connects as the cluster’s user. It has no shell or file access. The
        start and end of a session are recorded in the audit log; your input is not. An open
        transaction is rolled back when the session ends.
      </Text>
    );
  }
  const user =
    state.is === 'open' ? `You are connected as the database user “${state.opened.user}”. ` : '';
  return (
    <Text c="dimmed" size="sm" maw="100ch">
      {user}The start and end of the session are recorded in the audit log. Press F6 to leave the
      terminal; Ctrl C cancels a statement. Leaving this page ends the session.
    </Text>
  );
}
