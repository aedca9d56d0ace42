import type { ReactNode } from 'react';
import { Tooltip } from '@mantine/core';
import { IconPin } from '@tabler/icons-react';
import type { Backup } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { statusOf } from '~/shared/lib/failure';
import { lookOf, trouble as troubleOf } from '~/shared/lib/statuses';
import { Bytes } from '~/shared/ui/Bytes';
import type { Column } from '~/shared/ui/DataTable';
import { Duration } from '~/shared/ui/Duration';
import { StatusBadge, StatusIcon } from '~/shared/ui/StatusBadge';
import { Time, Unknown } from '~/shared/ui/Time';
import { addedBytes, kindOf, copyName, isGoing, keptBecause, tookSeconds, trouble } from '../model';
import classes from './Backups.module.css';

const running = 'The backup is still running';

/** Lists the backup's copies, each with its storage and status. */
export function Copies({ backup }: { backup: Backup }) {
  if (backup.copies.length === 0 || statusOf(backup) === 'cancelled')
    return <Unknown why="No copy was made" />;
  return (
    <span className={classes.copies}>
      {backup.copies.map((c) => (
        <span key={c.storage} className={classes.copy}>
          {c.storage}
          <StatusIcon noun="copy" status={c.status} name={copyName(c)} />
        </span>
      ))}
    </span>
  );
}

/** Shows until when the backup is kept, and why. `labelled` puts "Expires" before the date, for places without a column heading. */
export function Kept({ backup: b, labelled }: { backup: Backup; labelled?: boolean }) {
  if (isGoing(b)) {
    return (
      <>
        Deleted <Time at={b.deleting_until} as="age" />
      </>
    );
  }
  if (b.pinned) return <>Kept while pinned</>;
  if (b.status !== 'completed' && b.status !== 'partial')
    return <Unknown why={keptBecause(b) || 'This backup is not kept'} />;
  return (
    <>
      {labelled && b.expires_at ? 'Expires ' : ''}
      {b.expires_at ? <Time at={b.expires_at} /> : 'Kept until deleted'}{' '}
      <span className={classes.why}>{keptBecause(b) || 'no reason given'}</span>
    </>
  );
}

/** Returns the table's columns. `link` renders a backup's time as a link. With `cluster`, there is a column for the cluster too. */
export function backupColumns(
  link: (b: Backup) => ReactNode,
  cluster?: (b: Backup) => ReactNode,
): Column<Backup>[] {
  const taken: Column<Backup> = {
    id: 'taken',
    head: 'Taken',
    width: 150,
    sort: (b) => Date.parse(b.created_at),
    cell: (b) => (
      <>
        <span className={classes.taken}>
          {link(b)}{' '}
          {b.pinned ? <IconPin size={14} stroke={1.75} role="img" aria-label="Pinned" /> : null}
        </span>
        {b.shards ? <span className={classes.description}>{count(b.shards, 'shard')}</span> : null}
        {b.contents ? <span className={classes.description}>{b.contents}</span> : null}
        {b.description ? (
          <span className={classes.description} title={b.description}>
            {b.description}
          </span>
        ) : null}
      </>
    ),
  };
  const clusterColumn: Column<Backup>[] = cluster
    ? [{ id: 'cluster', head: 'Cluster', name: true, sort: (b) => b.cluster, cell: cluster }]
    : [];
  return [
    ...clusterColumn,
    taken,
    {
      id: 'status',
      head: 'Status',
      width: 130,
      sort: (b) => troubleOf(lookOf('backup', statusOf(b)).tone),
      cell: (b) => (
        <>
          <StatusBadge noun="backup" status={statusOf(b)} />
          {trouble(b) ? <span className={classes.error}>{trouble(b)}</span> : null}
        </>
      ),
    },
    {
      id: 'proof',
      head: 'Verification',
      sort: (b) => b.proof,
      cell: (b) =>
        b.status === 'running' || b.status === 'failed' ? (
          <Unknown why="Nothing to verify" />
        ) : (
          <StatusBadge noun="proof" status={b.proof} />
        ),
    },
    {
      id: 'kind',
      head: 'Kind',
      sort: kindOf,
      cell: (b) => (
        <Tooltip label={b.method}>
          <span>{kindOf(b)}</span>
        </Tooltip>
      ),
    },
    {
      id: 'data',
      head: 'Data',
      number: true,
      sort: (b) => b.data_bytes,
      cell: (b) => (
        <Bytes value={b.data_bytes} none={b.status === 'running' ? running : 'No data was read'} />
      ),
    },
    {
      id: 'added',
      head: 'New data',
      number: true,
      sort: addedBytes,
      cell: (b) => (
        <Bytes
          value={addedBytes(b)}
          none={b.status === 'running' ? running : 'Nothing was stored'}
        />
      ),
    },
    {
      id: 'took',
      head: 'Duration',
      number: true,
      sort: tookSeconds,
      cell: (b) => <Duration seconds={tookSeconds(b)} none={running} />,
    },
    { id: 'copies', head: 'Copies', cell: (b) => <Copies backup={b} /> },
    // '9' sorts after every timestamp, so backups that never expire come last.
    {
      id: 'kept',
      head: 'Expires',
      width: 120,
      sort: (b) => b.expires_at ?? '9',
      cell: (b) => <Kept backup={b} />,
    },
  ];
}
