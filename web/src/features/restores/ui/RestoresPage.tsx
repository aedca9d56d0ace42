import { useState, type ReactNode } from 'react';
import { Button, Group, Stack, Text } from '@mantine/core';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import type { Backup, Restore } from '~/api/schema';
import { asOf, BackupDialog, backupsOfQuery } from '~/features/backups';
import { clusterQuery, useDialog } from '~/features/clusters';
import { currentOf } from '~/shared/lib/current';
import { useClock } from '~/shared/lib/clock';
import { errorOf, statusOf } from '~/shared/lib/failure';
import { localTimes } from '~/shared/lib/messages';
import { lookOf, trouble } from '~/shared/lib/statuses';
import { serverNow } from '~/shared/lib/now';
import { between, exact, inWords, parse } from '~/shared/lib/time';
import { useTitle } from '~/shared/lib/title';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { Elapsed } from '~/shared/ui/Duration';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Waiting } from '~/shared/ui/Skeletons';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Time, Unknown } from '~/shared/ui/Time';
import { newestGood, undoable } from '../model';
import { restoresQuery, tableRestoresQuery } from '../queries';
import { TableRestores } from './TableRestores';
import { UndoDialog } from './UndoDialog';
import classes from './Restores.module.css';

/** The page that lists the restores into a cluster, with buttons to undo them, and the restores of single tables. */
export function RestoresPage() {
  const { project, cluster } = useParams({ from: '/shell/p/$project/clusters/$cluster/restores' });
  const open = useDialog();
  const { data: c } = useQuery(clusterQuery(project, cluster));
  const name = c?.name ?? cluster;
  useTitle(name, 'Restores');
  const query = useInfiniteQuery(restoresQuery(project, cluster));
  const { data: backups } = useInfiniteQuery(backupsOfQuery(project, cluster));
  const tables = useQuery(tableRestoresQuery(project, cluster));
  const [undoing, setUndoing] = useState<Restore>();
  const loadedBackups = backups?.pages.flatMap((p) => p.items) ?? [];
  const restoreButton =
    c?.status === 'deleted' ? null : (
      <ActButton
        needs="operator"
        variant="default"
        onClick={() => open({ what: 'restore', backup: 'newest' })}
      >
        Restore…
      </ActButton>
    );
  const undoButton = (r: Restore) =>
    undoable(r) ? (
      <ActButton needs="admin" variant="default" size="compact-sm" onClick={() => setUndoing(r)}>
        {r.status === 'undone' ? 'Redo restore…' : 'Undo restore…'}
      </ActButton>
    ) : null;
  return (
    <Loaded query={query} things="the restores">
      {({ pages }) => {
        const rows = pages.flatMap((p) => p.items);
        if (tables.isPending) return <Waiting />;
        return rows.length === 0 && tables.data?.length === 0 ? (
          <NoRestores
            project={project}
            testable={c?.attached || !restoreButton ? undefined : newestGood(loadedBackups)}
            backups={loadedBackups}
            restore={restoreButton}
          />
        ) : (
          <Stack gap="md">
            <Group justify="flex-end">{restoreButton}</Group>
            {rows.length === 0 ? null : (
              <DataTable
                caption={`Restores into ${name}`}
                table="restores"
                rows={rows}
                partial={query.hasNextPage}
                columns={columns(loadedBackups, undoButton)}
                id={(r) => r.id}
                name={(r) => localTimes(`the restore of ${r.started_at}`)}
                flashOn={(r) => r.status}
                card={(r) => (
                  <>
                    <Group justify="space-between" wrap="nowrap" gap="sm">
                      <Time at={r.started_at} />
                      <StatusBadge noun="restore" status={statusOf(r)} />
                    </Group>
                    <Text size="sm" c="dimmed" component="div">
                      {errorOf(r) ?? (
                        <>
                          Old data: <OldData restore={r} />
                        </>
                      )}{' '}
                      {undoButton(r)}
                    </Text>
                  </>
                )}
              />
            )}
            {query.hasNextPage ? (
              <Button
                variant="default"
                loading={query.isFetchingNextPage}
                onClick={() => void query.fetchNextPage()}
                style={{ alignSelf: 'flex-start' }}
              >
                Load more
              </Button>
            ) : null}
            <Loaded query={tables} things="the restored tables">
              {(operations) =>
                operations.length > 0 ? <TableRestores operations={operations} /> : null
              }
            </Loaded>
            {undoing ? (
              <UndoDialog
                project={project}
                restore={currentOf(
                  undoing,
                  query.data?.pages.flatMap((page) => page.items),
                )}
                onClose={() => setUndoing(undefined)}
              />
            ) : null}
          </Stack>
        );
      }}
    </Loaded>
  );
}

/** The empty state. It offers a restore test of the backup `testable`, if there is one. */
function NoRestores({
  project,
  testable,
  backups,
  restore,
}: {
  project: string;
  testable?: Backup;
  backups: readonly Backup[];
  restore: ReactNode;
}) {
  const [testing, setTesting] = useState<Backup>();
  const actions = (
    <>
      {testable ? (
        <ActButton needs="operator" variant="default" onClick={() => setTesting(testable)}>
          Test restore
        </ActButton>
      ) : null}
      {restore}
    </>
  );
  return (
    <>
      <EmptyState action={actions}>
        No restores of the whole cluster or of tables yet. Restores of deleted rows, and restores
        into other clusters, are listed under Operations.
        {testable
          ? ' A restore test checks the latest backup without changing the cluster. Its result is shown with that backup.'
          : ''}
      </EmptyState>
      {testing ? (
        <BackupDialog
          project={project}
          asked={{ verb: 'drill', backup: currentOf(testing, backups) }}
          onClose={() => setTesting(undefined)}
        />
      ) : null}
    </>
  );
}

/** Says what has become of the data that a restore replaced. */
function OldData({ restore: r }: { restore: Restore }) {
  if (r.status === 'undone' && !undoable(r)) return <>back in use</>;
  if (!r.previous_data_until)
    return <Unknown why="There was no previous data, or it was deleted" />;
  return undoable(r) ? (
    <>
      kept until <Time at={r.previous_data_until} />
    </>
  ) : (
    <>
      deleted <Time at={r.previous_data_until} />
    </>
  );
}

/** Names the backup or the time that was restored. */
function From({ restore: r, backups }: { restore: Restore; backups: readonly Backup[] }) {
  const clock = useClock();
  const found = backups.find((b) => b.id === r.backup);
  const until = parse(r.until);
  if (r.undoes) return 'Undo of an earlier restore';
  if (until !== undefined)
    return <span title={exact(until)}>as it was at {inWords(until, serverNow(), clock)}</span>;
  if (!found) return <span title={r.backup}>A backup that is not listed here</span>;
  return (
    <>
      <Time at={asOf(found)} />, {lookOf('proof', found.proof).word.toLowerCase()}
    </>
  );
}

function columns(
  backups: readonly Backup[],
  undoButton: (r: Restore) => ReactNode,
): Column<Restore>[] {
  return [
    {
      id: 'started',
      head: 'Started',
      width: 130,
      sort: (r) => parse(r.started_at),
      cell: (r) => <Time at={r.started_at} />,
    },
    {
      id: 'status',
      head: 'Status',
      sort: (r) => trouble(lookOf('restore', statusOf(r)).tone),
      text: (r) => lookOf('restore', statusOf(r)).word,
      cell: (r) => (
        <>
          <StatusBadge noun="restore" status={statusOf(r)} />
          {r.error && !r.cancelled ? (
            <span className={classes.error}>
              <Message text={r.error} actions={r.error_actions} />
            </span>
          ) : null}
          {r.differences?.length ? (
            <span className={classes.error}>Accepted differences: {r.differences.join('; ')}</span>
          ) : null}
        </>
      ),
    },
    { id: 'from', head: 'Source', cell: (r) => <From restore={r} backups={backups} /> },
    { id: 'into', head: 'Target', name: true, cell: (r) => r.target_cluster },
    {
      id: 'took',
      head: 'Duration',
      number: true,
      sort: (r) => between(r.started_at, r.finished_at),
      cell: (r) => <Elapsed from={r.started_at} to={r.finished_at} />,
    },
    { id: 'old', head: 'Old data', cell: (r) => <OldData restore={r} /> },
    { id: 'undo', head: 'Actions', cell: undoButton },
  ];
}
