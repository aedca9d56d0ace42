import { useState } from 'react';
import { Anchor, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { valueName } from '~/api/enums';
import type { DataChange } from '~/api/schema';
import { useMay } from '~/shared/lib/role';
import { exact } from '~/shared/lib/time';
import { CopyButton } from '~/shared/ui/CopyField';
import { Drawer } from '~/shared/ui/Drawer';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time, Unknown } from '~/shared/ui/Time';
import { capitalized, nounOf } from '../model';
import { changeQuery, sampleQuery } from '../queries';
import { ChangedRows } from './ChangedRows';
import { ChangeLink } from './links';
import { RunProgress } from './RunProgress';
import { UndoChangeDialog } from './UndoChangeDialog';
import { useUndoRun, type UndoRun } from './useUndoRun';
import classes from './Changes.module.css';

interface Props {
  project: string;
  cluster: string;
  id: string;
  onClose: () => void;
  onRestore: (id: string) => void;
}

/** Shows what a change did, and offers to undo it or to restore the data to before it. */
export function ChangeDrawer({ project, cluster, id, onClose, onRestore }: Props) {
  const query = useQuery(changeQuery(project, id));
  const counting = useUndoRun(project, id, 'count');
  const undoing = useUndoRun(project, id, 'undo');
  const [isAsking, setAsking] = useState(false);
  const [isAdmin, isOperator] = [useMay('admin'), useMay('operator')];
  const ask = (change: DataChange) => {
    setAsking(true);
    if (undoing.isRunning) return;
    // The live rows may have changed since an earlier count.
    undoing.reset();
    if (change.has_rows) counting.start();
  };
  // Escape reaches the drawer too, and must close only the dialog above it.
  const close = () => {
    if (!isAsking) onClose();
  };
  return (
    <Drawer opened onClose={close} title={`Change of ${cluster}`} wide>
      <Loaded query={query} things="the change">
        {(change) =>
          change.cluster !== cluster ? (
            <Sentence tone="warn">
              This is a change of another cluster:{' '}
              <ChangeLink project={project} change={change}>
                open it in {change.cluster}
              </ChangeLink>
              .
            </Sentence>
          ) : (
            <Stack gap="lg">
              <Overview project={project} change={change} />
              {isOperator ? (
                <Group gap="sm">
                  {change.undone_by || change.cannot_undo ? null : (
                    <ActButton needs="admin" onClick={() => ask(change)}>
                      Undo…
                    </ActButton>
                  )}
                  <ActButton variant="default" onClick={() => onRestore(change.id)}>
                    Restore to before this change…
                  </ActButton>
                </Group>
              ) : null}
              <Effects change={change} />
              {isAdmin && change.has_rows && !change.cannot_undo ? (
                <Sample
                  project={project}
                  change={change}
                  counting={counting}
                  isCovered={isAsking}
                />
              ) : null}
              {isAdmin ? null : (
                <Text size="sm" c="dimmed">
                  Viewing values and undoing a change require the admin role.
                </Text>
              )}
              {isAsking ? (
                <UndoChangeDialog
                  project={project}
                  change={change}
                  counting={counting}
                  undoing={undoing}
                  onClose={() => setAsking(false)}
                />
              ) : null}
            </Stack>
          )
        }
      </Loaded>
    </Drawer>
  );
}

function Overview({ project, change }: { project: string; change: DataChange }) {
  const { undone_by: operation } = change;
  return (
    <Stack gap="sm">
      <Text size="lg" fw={600} className={classes.summary}>
        {capitalized(change.summary)}
      </Text>
      <Group gap="0 16px" c="dimmed">
        <span>
          <Time at={change.at} as="second" /> ({exact(Date.parse(change.at))})
        </span>
        <Group gap={4}>
          <code>{change.id}</code>
          <CopyButton value={change.id} what="the ID of the change" />
        </Group>
      </Group>
      {operation ? (
        <Sentence tone={change.kept ? 'warn' : 'good'}>
          This change was undone{change.kept ? `, except for ${change.kept} that had to stay` : ''}.{' '}
          <Anchor
            inherit
            underline="always"
            renderRoot={(props) => (
              <Link
                to="/p/$project/operations"
                params={{ project }}
                search={{ show: 'all', op: operation }}
                {...props}
              />
            )}
          >
            View operation
          </Anchor>
        </Sentence>
      ) : change.cannot_undo ? (
        <Sentence tone="warn">This change cannot be undone: {change.cannot_undo}.</Sentence>
      ) : null}
    </Stack>
  );
}

/** The counts of each table or database. */
function Effects({ change }: { change: DataChange }) {
  const hasTables = change.effects.some((effect) => effect.table);
  if (change.effects.length === 0) return null;
  return (
    <section aria-label="What changed">
      <h3 className={classes.head}>What changed</h3>
      <table className={classes.table}>
        <thead>
          <tr>
            <th>Database</th>
            {hasTables ? <th style={{ width: '36%' }}>Table</th> : null}
            <th>Change</th>
            <th className={classes.number}>{capitalized(nounOf(change))}s</th>
          </tr>
        </thead>
        <tbody>
          {change.effects.map(({ database, table, column, kind, rows }) => (
            <tr key={JSON.stringify([database, table, column, kind])}>
              <td>{database ?? 'All'}</td>
              {hasTables ? <td>{table ?? 'All'}</td> : null}
              <td>
                {valueName(kind)}
                {column ? ` column ${column}` : ''}
              </td>
              <td className={classes.number}>
                {rows?.toLocaleString('en') ?? <Unknown why="Not counted" />}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

/** Shows some rows before and after the change on request. The server reads them in a count, whose progress a dialog may show instead. */
function Sample({
  project,
  change,
  counting,
  isCovered,
}: {
  project: string;
  change: DataChange;
  counting: UndoRun;
  isCovered: boolean;
}) {
  const [isWanted, setWanted] = useState(false);
  const isRead = isWanted && counting.result !== undefined;
  const query = useQuery({ ...sampleQuery(project, change.id), enabled: isRead });
  const noun = nounOf(change);
  const title = noun === 'key' ? 'Keys' : 'Rows before and after';
  const show = () => {
    setWanted(true);
    counting.start();
  };
  return (
    <section aria-label={title}>
      <h3 className={classes.head}>{title}</h3>
      {isRead || query.data ? (
        <Loaded query={query} things={`the ${noun}s`}>
          {(rows) => (
            <Stack gap="sm">
              <p className={classes.note}>
                {rows.length > 0 ? `This is a sample of the ${noun}s.` : `No ${noun} differs.`}
              </p>
              <ChangedRows rows={rows} noun={noun} />
            </Stack>
          )}
        </Loaded>
      ) : (
        <Stack gap="sm" align="flex-start">
          <p className={classes.note}>
            The {noun}s are read from a temporary restore, which can take minutes. Nothing changes
            in the cluster. Viewing them is logged.
          </p>
          <ActButton variant="default" loading={isWanted && counting.isRunning} onClick={show}>
            Show {noun}s
          </ActButton>
          {isWanted && !isCovered ? (
            <>
              <ActError error={counting.error} />
              <RunProgress run={counting} />
            </>
          ) : null}
        </Stack>
      )}
    </section>
  );
}
