import { Text } from '@mantine/core';
import type { Group, GroupBackup } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { errorOf, statusOf } from '~/shared/lib/failure';
import { localTimes } from '~/shared/lib/messages';
import { lookOf } from '~/shared/lib/statuses';
import { between, parse } from '~/shared/lib/time';
import { DataTable, type MenuItem } from '~/shared/ui/DataTable';
import { Elapsed } from '~/shared/ui/Duration';
import { useBlocked } from '~/shared/ui/RoleGate';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import { flawOf, partsText } from '../model';
import classes from './Groups.module.css';

function completeness(backup: GroupBackup): string {
  if (!backup.restorable) return backup.status === 'running' ? 'In progress' : 'Incomplete';
  const flaw = flawOf(backup);
  return flaw ? `Restorable, but ${flaw}` : 'Complete';
}

/** The table of a group's backups. It has the same information as the chart in `GroupLanes`. */
export function GroupBackups({
  group,
  backups,
  onRestore,
}: {
  group: Group;
  backups: readonly GroupBackup[];
  onRestore: (b: GroupBackup) => void;
}) {
  const denied = useBlocked('operator');
  const menu = (b: GroupBackup): MenuItem[] => [
    {
      label: 'Restore…',
      blocked: b.restorable ? denied : 'This group backup is incomplete and cannot be restored.',
      onClick: () => onRestore(b),
    },
  ];
  return (
    <details>
      <summary>{count(backups.length, 'backup')} of the group</summary>
      <div style={{ marginTop: 8 }}>
        <DataTable
          caption={`Backups of ${group.name}`}
          table="group-backups"
          rows={backups}
          columns={[
            {
              id: 'taken',
              head: 'Taken',
              sort: (b) => parse(b.created_at),
              cell: (b) => <Time at={b.created_at} />,
            },
            {
              id: 'status',
              head: 'Status',
              text: (b) => lookOf('backup', statusOf(b)).word,
              cell: (b) => (
                <>
                  <StatusBadge noun="backup" status={statusOf(b)} />
                  {errorOf(b) ? <span className={classes.error}>{errorOf(b)}</span> : null}
                </>
              ),
            },
            { id: 'whole', head: 'Completeness', cell: completeness },
            { id: 'parts', head: 'Parts', cell: partsText },
            {
              id: 'took',
              head: 'Duration',
              number: true,
              sort: (b) => between(b.created_at, b.finished_at),
              cell: (b) => <Elapsed from={b.created_at} to={b.finished_at} />,
            },
            { id: 'description', head: 'Description', cell: (b) => b.description },
          ]}
          id={(b) => b.id}
          name={(b) => localTimes(`the group backup of ${b.created_at}`)}
          menu={menu}
          card={(b) => (
            <>
              <Time at={b.created_at} /> <StatusBadge noun="backup" status={statusOf(b)} />
              <Text size="sm" c="dimmed">
                {completeness(b)}, {partsText(b)}
              </Text>
            </>
          )}
        />
      </div>
    </details>
  );
}
