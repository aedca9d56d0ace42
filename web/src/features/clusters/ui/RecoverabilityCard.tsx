import { Button, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { polled } from '~/api/polling';
import type { Backup, Cluster } from '~/api/schema';
import { ChangeLink, ChangeMarks, FindMistakeButton, useNotableChanges } from '~/features/changes';
import { useClock } from '~/shared/lib/clock';
import { serverNow, useNow } from '~/shared/lib/now';
import { moment, parse } from '~/shared/lib/time';
import { lookOf } from '~/shared/lib/statuses';
import { CopyButton } from '~/shared/ui/CopyField';
import { LinkButton } from '~/shared/ui/LinkButton';
import { RoleGate } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { StatusIcon } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import { pitrStart, recoverabilityOf } from '../model';
import { mayOffsiteMove, needsOffsite } from '../offsite';
import { clusterBackupsQuery, clusterQuery, schedulesQuery } from '../queries';
import { useDialog } from './dialogContext';
import { OffsiteLine } from './OffsiteLine';
import { Section } from './Section';
import classes from './Overview.module.css';

/** The cluster is polled, because events report neither the start of WAL archiving nor the off-site restore point. */
const POLL_MS = 10_000;
const DAYS = 7;
const WEEK = DAYS * 86_400_000;

/** Shows the latest restore point of a cluster, its backups of the last week, the next scheduled backup, and the recommended next step. */
export function RecoverabilityCard({ project, cluster }: { project: string; cluster: Cluster }) {
  const clock = useClock();
  useNow(60_000);
  const open = useDialog();
  const { tone, text, next } = recoverabilityOf(cluster, serverNow(), clock);
  const deleted = cluster.status === 'deleted';
  const pitrStartNote = deleted ? undefined : pitrStart(cluster);
  useQuery({
    ...clusterQuery(project, cluster.name),
    enabled: pitrStartNote !== undefined || mayOffsiteMove(cluster),
    ...polled(POLL_MS),
  });
  const { data: backups } = useQuery(
    clusterBackupsQuery(project, deleted ? cluster.id : cluster.name),
  );
  // A deleted cluster keeps its schedules for when it is restored; until then none of them runs.
  const { data: schedules } = useQuery({
    ...schedulesQuery(project, cluster.name),
    enabled: !deleted,
  });
  const stopped = cluster.status === 'stopped';
  const nextBackupAt = (deleted || stopped ? undefined : schedules)?.items
    .filter((s) => s.enabled)
    .flatMap((s) => s.next_runs.slice(0, 1))
    .toSorted()[0];
  // The tone is `bad` if backups have failed. Otherwise the cluster is new and only waits for its first backup.
  const awaitsFirstBackup = next === 'back_up' && tone !== 'bad';
  const isRunning = backups?.items.some((b) => b.status === 'running');
  return (
    <Section title="Recovery" order={1}>
      <Stack gap="sm">
        <Sentence
          tone={awaitsFirstBackup && schedules && !nextBackupAt && !isRunning ? 'warn' : tone}
          large
        >
          {text}
          {awaitsFirstBackup && isRunning ? ' The first backup is running.' : null}
          {awaitsFirstBackup && !isRunning && nextBackupAt ? (
            <>
              {' '}
              The first scheduled backup is due at <Time at={nextBackupAt} />.
            </>
          ) : null}
        </Sentence>
        {pitrStartNote ? <Sentence tone={pitrStartNote.tone}>{pitrStartNote.text}</Sentence> : null}
        {needsOffsite(cluster) ? (
          <OffsiteLine project={project} cluster={cluster} isBackingUp={isRunning === true} />
        ) : null}
        {backups && backups.items.length > 0 ? (
          <Week
            project={project}
            cluster={cluster}
            backups={backups.items}
            loadedAfter={backups.loadedAfter}
          />
        ) : null}
        <Group gap="sm">
          <RoleGate needs="operator">
            {cluster.recoverability.to && !deleted ? (
              <Button variant="default" onClick={() => open({ what: 'restore', backup: 'newest' })}>
                Restore…
              </Button>
            ) : null}
            {next === 'back_up' ? (
              <Button variant="default" onClick={() => open({ what: 'backup' })}>
                Back up now
              </Button>
            ) : null}
            {next === 'test_restore' && !deleted ? (
              <LinkButton to={`/p/${project}/clusters/${cluster.name}/backups`}>
                Choose a backup to test
              </LinkButton>
            ) : null}
          </RoleGate>
          <FindMistakeButton project={project} cluster={cluster} />
          <Group gap="sm" wrap="nowrap" flex="1 1 200px">
            <Text size="sm" c="dimmed" flex={1}>
              {awaitsFirstBackup && nextBackupAt ? null : nextBackupAt ? (
                <>
                  Next backup: <Time at={nextBackupAt} />
                </>
              ) : stopped ? (
                'No backups are made while the cluster is stopped.'
              ) : schedules && !deleted ? (
                'No schedule is active. Only manual backups are made.'
              ) : (
                ''
              )}
            </Text>
            <CopyButton value={cluster.recoverability.sentence} what="the recovery status" />
          </Group>
        </Group>
      </Stack>
    </Section>
  );
}

/** Returns the accessible name of a backup's mark: its time, its status and how it was verified. */
function markName(b: Backup, at: string): string {
  const proof = b.status === 'completed' ? `, ${lookOf('proof', b.proof).word.toLowerCase()}` : '';
  return `${at}: ${lookOf('backup', b.status).word.toLowerCase()}${proof}`;
}

/** Draws the backups and notable changes of the last seven days on a time line. Backups before the time `loadedAfter` are not loaded. */
function Week({
  project,
  cluster,
  backups,
  loadedAfter,
}: {
  project: string;
  cluster: Cluster;
  backups: readonly Backup[];
  loadedAfter: number;
}) {
  const clock = useClock();
  const now = serverNow();
  const shown = backups.filter((b) => now - (parse(b.created_at) ?? 0) < WEEK);
  const notable = useNotableChanges(project, cluster);
  const [latest] = notable.changes;
  const navigate = useNavigate();
  return (
    <div>
      <div className={classes.changes}>
        <ChangeMarks
          {...notable}
          line={{ from: now - WEEK, to: now }}
          onChoose={({ id }) =>
            void navigate({
              to: '/p/$project/clusters/$cluster/changes',
              params: { project, cluster: cluster.name },
              search: { change: id },
            })
          }
        />
      </div>
      <ul
        className={classes.strip}
        aria-label={`Backups of the last ${DAYS} days`}
        style={{ listStyle: 'none', padding: 0 }}
      >
        <li className={classes.rail} aria-hidden />
        {shown.map((b) => {
          const at = parse(b.created_at) ?? now;
          const drilled =
            b.status === 'completed' && (b.proof === 'drilled' || b.proof === 'suspicious');
          return (
            <li
              key={b.id}
              className={classes.point}
              style={{ left: `${100 - ((now - at) / WEEK) * 100}%` }}
            >
              <StatusIcon
                noun={drilled ? 'proof' : 'backup'}
                status={drilled ? b.proof : b.status}
                name={markName(b, moment(at, now, clock))}
              />
            </li>
          );
        })}
      </ul>
      <div className={classes.axis} aria-hidden>
        <span>7 days ago</span>
        <span>now</span>
      </div>
      {now - loadedAfter < WEEK ? (
        <Text size="xs" c="dimmed">
          Backups before {moment(Math.min(loadedAfter, now), now, clock)} are not loaded here.
        </Text>
      ) : null}
      {latest ? (
        <Text size="sm" mt="xs">
          Last notable change, <Time at={latest.at} />:{' '}
          <ChangeLink project={project} change={latest} />
          {latest.undone_by ? ' (undone)' : ''}
        </Text>
      ) : null}
    </div>
  );
}
