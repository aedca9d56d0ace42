import { useQuery } from '@tanstack/react-query';
import { alertsQuery } from '~/features/alerts';
import { clustersQuery } from '~/features/clusters';
import { recentOperationsQuery } from '~/features/operations';
import { ownBackupsQuery } from '~/features/recovery';
import { storagesQuery, unwell } from '~/features/storages';
import { count } from '~/shared/lib/bytes';
import { useStanding } from '~/shared/lib/role';
import { active } from '~/shared/ui/OperationBar';
import classes from './NavBar.module.css';

/** The badge after an entry of the navigation. With `trouble`, which is its text for screen readers, it is a warning; otherwise a count. */
export function Mark({ number, trouble }: { number?: number; trouble?: string }) {
  if (trouble) {
    return (
      <span className={classes.trouble}>
        <span aria-hidden>!{number || ''}</span>
        <span className="ms-visually-hidden">, {trouble}</span>
      </span>
    );
  }
  return number ? <span className={classes.count}>{number}</span> : null;
}

/** Counts all clusters, whereas the other marks count only what is running or needs attention. */
export function ClustersMark({ project }: { project: string }) {
  return <Mark number={useQuery(clustersQuery(project)).data?.items.length} />;
}

export function StoragesMark({ project }: { project: string }) {
  const bad = useQuery(storagesQuery(project)).data?.items.filter(unwell).length ?? 0;
  return bad > 0 ? <Mark number={bad} trouble={`${count(bad, 'storage')} unhealthy`} /> : null;
}

/** Warns of the stuck operations if there are any, and otherwise counts the running ones. */
export function OperationsMark({ project }: { project: string }) {
  const running = useQuery(recentOperationsQuery(project)).data?.items.filter(active) ?? [];
  const stuck = running.filter((o) => o.status === 'stuck').length;
  return stuck > 0 ? (
    <Mark number={stuck} trouble={`${count(stuck, 'operation')} stuck`} />
  ) : (
    <Mark number={running.length} />
  );
}

export function AlertsMark({ project }: { project: string }) {
  const open =
    useQuery(alertsQuery(project)).data?.items.filter((a) => a.state !== 'cleared').length ?? 0;
  return open > 0 ? <Mark number={open} trouble={count(open, 'alert')} /> : null;
}

/** Only administrators can save the recovery kit. Its page polls the same query more often. */
export function RecoveryMark() {
  const { administrator } = useStanding();
  const { data } = useQuery({
    ...ownBackupsQuery,
    enabled: administrator,
    refetchInterval: 60_000,
  });
  if (data && !data.key_saved_at) return <Mark trouble="not saved" />;
  return data?.kit_missing_storages?.length ? <Mark trouble="out of date" /> : null;
}
