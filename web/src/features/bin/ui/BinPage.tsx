import { useState } from 'react';
import { Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link, useParams } from '@tanstack/react-router';
import type { Backup, Cluster } from '~/api/schema';
import { kindOf, recentBackupsQuery } from '~/features/backups';
import { useEngineTitle, type EngineTitle } from '~/features/clusters';
import { useDefaults } from '~/features/defaults';
import { count } from '~/shared/lib/bytes';
import { currentOf } from '~/shared/lib/current';
import { localTimes } from '~/shared/lib/messages';
import { serverNow, useNow } from '~/shared/lib/now';
import { parse } from '~/shared/lib/time';
import { useTitle } from '~/shared/lib/title';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ActError } from '~/shared/ui/ErrorCard';
import { LinkButton } from '~/shared/ui/LinkButton';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Bytes } from '~/shared/ui/Bytes';
import { Time, Unknown } from '~/shared/ui/Time';
import { backupsOf, goneIn, inBin } from '../model';
import { deletedClustersQuery, goingBackupsQuery, useKeep } from '../queries';
import { UndeleteDialog } from './UndeleteDialog';
import { PurgeDialog } from './PurgeDialog';

/** The dialog that is open for a deleted cluster: `back` restores it, and `purge` deletes it permanently. */
type OpenDialog = { what: 'back' | 'purge'; cluster: Cluster };

/** The recycle bin: deleted clusters that can still be restored, and backups whose deletion can still be cancelled. */
export function BinPage() {
  const defaults = useDefaults();
  const engineTitle = useEngineTitle();
  const { project } = useParams({ from: '/shell/p/$project/bin' });
  useTitle('Recycle bin', project);
  useNow(60_000);
  const query = useQuery(deletedClustersQuery(project));
  const deletingBackups = useQuery(goingBackupsQuery(project));
  const { data: backups } = useQuery({
    ...recentBackupsQuery(project),
    enabled: inBin(query.data?.items ?? []).length > 0,
  });
  const loadedBackups = backups?.items ?? [];
  const hasAllBackups = backups?.next === null;
  const [chosen, setDialog] = useState<OpenDialog>();
  const dialog = chosen && { ...chosen, cluster: currentOf(chosen.cluster, query.data?.items) };
  const keepable = (deletingBackups.data?.items ?? []).filter((b) => b.deleting_until);
  const acts = (c: Cluster) => (
    <Group gap="sm" wrap="nowrap" justify="flex-end">
      {c.attached ? (
        <LinkButton size="compact-sm" to={`/p/${project}/clusters/${c.id}/backups`}>
          View backups
        </LinkButton>
      ) : (
        <ActButton
          needs="owner"
          variant="default"
          size="compact-sm"
          onClick={() => setDialog({ what: 'back', cluster: c })}
          aria-label={`Restore cluster…, ${c.name}`}
        >
          Restore cluster…
        </ActButton>
      )}
      <ActButton
        needs="owner"
        variant="subtle"
        color="danger"
        size="compact-sm"
        onClick={() => setDialog({ what: 'purge', cluster: c })}
        aria-label={`Delete permanently…, ${c.name}`}
      >
        Delete permanently…
      </ActButton>
    </Group>
  );
  return (
    <>
      <PageHead title="Recycle bin" />
      <Loaded query={query} things="the recycle bin">
        {({ items }) => {
          const deleted = inBin(items);
          return deleted.length === 0 && keepable.length === 0 ? (
            <Loaded query={deletingBackups} things="the deleted backups">
              {() => (
                <EmptyState>
                  The recycle bin is empty. Deleted clusters stay here for{' '}
                  {count(defaults.recycle_bin_days, 'day')}.
                </EmptyState>
              )}
            </Loaded>
          ) : (
            <Stack gap="lg">
              {deleted.length > 0 ? (
                <DataTable
                  caption="Deleted clusters"
                  table="bin"
                  rows={deleted}
                  columns={[
                    ...clusterColumns(loadedBackups, hasAllBackups, engineTitle),
                    { id: 'acts', head: 'Actions', cell: acts },
                  ]}
                  id={(c) => c.id}
                  name={(c) => c.name}
                  card={(c) => (
                    <Stack gap={4}>
                      <Text fw={500}>{c.name}</Text>
                      <Text size="sm" c="dimmed" component="div">
                        {engineTitle(c.engine, c.version)} ·{' '}
                        {c.deleted_until ? 'deleted permanently ' : null}
                        <TimeLeft until={c.deleted_until} />
                      </Text>
                      {acts(c)}
                    </Stack>
                  )}
                />
              ) : null}
              <Loaded query={deletingBackups} things="the deleted backups">
                {() =>
                  keepable.length > 0 ? <Backups project={project} backups={keepable} /> : null
                }
              </Loaded>
            </Stack>
          );
        }}
      </Loaded>
      {dialog?.what === 'back' ? (
        <UndeleteDialog
          project={project}
          cluster={dialog.cluster}
          backups={hasAllBackups ? backupsOf(dialog.cluster, loadedBackups) : []}
          onClose={() => setDialog(undefined)}
        />
      ) : null}
      {dialog?.what === 'purge' ? (
        <PurgeDialog
          project={project}
          cluster={dialog.cluster}
          onClose={() => setDialog(undefined)}
        />
      ) : null}
    </>
  );
}

/** Shows when an object will be deleted permanently. */
function TimeLeft({ until }: { until: string | null | undefined }) {
  const { text, tone } = goneIn(until, serverNow());
  return tone === 'idle' ? <>{text}</> : <Sentence tone={tone}>{text}</Sentence>;
}

function clusterColumns(
  loadedBackups: readonly Backup[],
  hasAllBackups: boolean,
  engineTitle: EngineTitle,
): Column<Cluster>[] {
  const kept = (c: Cluster) => {
    const { length } = backupsOf(c, loadedBackups);
    if (length === 0)
      return (
        <Unknown
          why={
            hasAllBackups ? 'No backups found' : 'Not loaded. Open the cluster to see its backups.'
          }
        />
      );
    return hasAllBackups ? length : `${length}+`;
  };
  return [
    {
      id: 'name',
      head: 'Cluster',
      name: true,
      text: (c) => c.name,
      cell: (c) => (
        <Link to="/p/$project/clusters/$cluster" params={{ project: c.project, cluster: c.id }}>
          {c.name}
        </Link>
      ),
    },
    { id: 'engine', head: 'Engine', cell: (c) => engineTitle(c.engine, c.version) },
    {
      id: 'deleted',
      head: 'Deleted',
      sort: (c) => parse(c.deleted_at),
      cell: (c) => <Time at={c.deleted_at} />,
    },
    {
      id: 'to',
      head: 'Newest backup',
      sort: (c) => parse(c.recoverability.to),
      cell: (c) => <Time at={c.recoverability.to} none="No good backup is left" />,
    },
    {
      id: 'data',
      head: 'Data',
      number: true,
      sort: (c) => backupsOf(c, loadedBackups)[0]?.data_bytes,
      cell: (c) => <Bytes value={backupsOf(c, loadedBackups)[0]?.data_bytes} />,
    },
    {
      id: 'kept',
      head: 'Backups kept',
      number: true,
      sort: (c) => backupsOf(c, loadedBackups).length,
      cell: kept,
    },
    {
      id: 'gone',
      head: 'Deleted permanently',
      sort: (c) => parse(c.deleted_until),
      cell: (c) => <TimeLeft until={c.deleted_until} />,
    },
  ];
}

function Backups({ project, backups }: { project: string; backups: readonly Backup[] }) {
  const keep = useKeep(project);
  const nameOf = (b: Backup) => localTimes(`${b.cluster}, ${b.created_at}`);
  const act = (b: Backup) => (
    <ActButton
      needs="operator"
      variant="default"
      size="compact-sm"
      loading={keep.isPending && keep.variables === b.id}
      onClick={() => keep.mutate(b.id)}
      aria-label={`Keep backup, ${nameOf(b)}`}
    >
      Keep backup
    </ActButton>
  );
  return (
    <section aria-label="Backups being deleted">
      <Text component="h2" fz="lg" fw={600} mb="sm">
        Backups being deleted
      </Text>
      <ActError error={keep.error} />
      <DataTable
        caption="Backups being deleted"
        table="bin-backups"
        rows={backups}
        columns={[
          { id: 'cluster', head: 'Cluster', name: true, cell: (b) => b.cluster },
          {
            id: 'taken',
            head: 'Taken',
            sort: (b) => parse(b.created_at),
            cell: (b) => <Time at={b.created_at} />,
          },
          { id: 'kind', head: 'Kind', cell: (b) => kindOf(b) },
          {
            id: 'data',
            head: 'Data',
            number: true,
            sort: (b) => b.data_bytes,
            cell: (b) => <Bytes value={b.data_bytes} />,
          },
          {
            id: 'gone',
            head: 'Deleted permanently',
            sort: (b) => parse(b.deleting_until),
            cell: (b) => <TimeLeft until={b.deleting_until} />,
          },
          { id: 'keep', head: 'Actions', cell: act },
        ]}
        id={(b) => b.id}
        name={nameOf}
        card={(b) => (
          <Group justify="space-between" gap="sm">
            <span>
              {b.cluster}, <Time at={b.created_at} />
            </span>
            {act(b)}
          </Group>
        )}
      />
    </section>
  );
}
