import { Card, Group, Stack } from '@mantine/core';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { useNavigate, useParams, useSearch } from '@tanstack/react-router';
import { FindMistakeButton } from '~/features/changes';
import { clusterQuery, recoverabilityOf, schedulesQuery, useDialog } from '~/features/clusters';
import { PointInTimeLine, SafeguardsCard } from '~/features/safeguards';
import { Schedules } from '~/features/schedules';
import { useClock } from '~/shared/lib/clock';
import { serverNow, useNow } from '~/shared/lib/now';
import { useTitle } from '~/shared/lib/title';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { clean } from '~/search';
import { hasFilters, isGoing, olderMayMatch, restorable } from '../model';
import { backupsOfQuery } from '../queries';
import type { BackupsSearch } from '../search';
import { BackupTable } from './BackupTable';
import { useOlderBackups } from './useOlderBackups';
import classes from './Backups.module.css';

/** One cluster's backups: how far it can be recovered, its schedules, the table of backups and its safeguards. */
export function BackupsPage() {
  const { project, cluster: name } = useParams({
    from: '/shell/p/$project/clusters/$cluster/backups',
  });
  const search = useSearch({ from: '/shell/p/$project/clusters/$cluster/backups' });
  const navigate = useNavigate({ from: '/p/$project/clusters/$cluster/backups' });
  const clock = useClock();
  // Renders again each minute, so that the times in the sentence stay current.
  useNow(60_000);
  const { data: cluster } = useQuery(clusterQuery(project, name));
  useTitle(cluster?.name ?? name, 'Backups');
  const query = useInfiniteQuery(backupsOfQuery(project, name));
  const open = useDialog();
  const all = useOlderBackups(
    query,
    (loaded) => hasFilters(search) && olderMayMatch(loaded, search),
  );
  if (!cluster) return null;
  const change = (part: Partial<BackupsSearch>, replace = true) =>
    void navigate({ search: (before) => clean({ ...before, ...part }), replace });
  const recoverability = recoverabilityOf(cluster, serverNow(), clock);
  const deleted = cluster.status === 'deleted';
  const mayHaveRestorable = query.hasNextPage || all.some(restorable);
  const backUp = () => open({ what: 'backup' });
  return (
    <Stack gap="md">
      <Group justify="space-between" gap="sm">
        <Sentence tone={recoverability.tone} large>
          {recoverability.text}
        </Sentence>
        {deleted ? null : (
          <Group gap="sm">
            <FindMistakeButton project={project} cluster={cluster} />
            <ActButton
              needs="operator"
              variant="default"
              blocked={query.data && !mayHaveRestorable && `No backup of ${name} is complete.`}
              onClick={() => open({ what: 'restore', backup: 'newest' })}
            >
              Restore…
            </ActButton>
          </Group>
        )}
      </Group>
      {deleted ? null : (
        <Card withBorder padding="sm" radius="md" className={classes.care}>
          <Schedules
            project={project}
            cluster={name}
            opened={search.schedule}
            onOpen={(schedule) => change({ schedule }, false)}
          />
          {cluster.attached ? null : <PointInTimeLine project={project} cluster={cluster} />}
        </Card>
      )}
      <section aria-label={`Backups of ${cluster.name}`}>
        <h2 className={classes.section}>
          Backups{' '}
          <span className={classes.count}>
            {query.hasNextPage ? `${all.length}+` : all.filter((b) => !isGoing(b)).length}
          </span>
        </h2>
        <Loaded query={query} things="the backups">
          {() => (
            <BackupTable
              project={project}
              backups={all}
              search={search}
              change={change}
              onRestore={(b) => open({ what: 'restore', backup: b.id })}
              more={{
                has: query.hasNextPage,
                busy: query.isFetchingNextPage,
                load: () => void query.fetchNextPage(),
              }}
              empty={
                deleted ? (
                  <EmptyState>This cluster has no remaining backups.</EmptyState>
                ) : (
                  <NoBackups
                    project={project}
                    cluster={name}
                    backUp={backUp}
                    addSchedule={() => change({ schedule: '+' }, false)}
                  />
                )
              }
            />
          )}
        </Loaded>
      </section>
      {deleted ? null : <SafeguardsCard project={project} cluster={cluster} />}
    </Stack>
  );
}

/** Stands in for the empty table: it says when the first backup runs, or offers to add a schedule. */
function NoBackups({
  project,
  cluster,
  backUp,
  addSchedule,
}: {
  project: string;
  cluster: string;
  backUp: () => void;
  addSchedule: () => void;
}) {
  const schedules = useQuery(schedulesQuery(project, cluster));
  const next = schedules.data?.items.flatMap((s) => s.next_runs).toSorted()[0];
  const now = (
    <ActButton needs="operator" variant="default" onClick={backUp}>
      Back up now
    </ActButton>
  );
  if (next) {
    return (
      <EmptyState action={now}>
        No backups yet. The first backup runs at <Time at={next} />.
      </EmptyState>
    );
  }
  return (
    <EmptyState
      action={
        <>
          <ActButton needs="admin" variant="default" onClick={addSchedule}>
            Add schedule
          </ActButton>
          {now}
        </>
      }
    >
      {schedules.data ? 'No backups and no schedule' : 'No backups'}: this cluster cannot be
      recovered.
    </EmptyState>
  );
}
