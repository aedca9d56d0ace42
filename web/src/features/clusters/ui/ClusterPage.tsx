import { Stack } from '@mantine/core';
import { IconLock } from '@tabler/icons-react';
import { useQuery, useQueryClient } from '@tanstack/react-query';
import { Outlet, useChildMatches, useNavigate, useParams, useSearch } from '@tanstack/react-router';
import { lazy, Suspense, useCallback, useEffect, useState } from 'react';
import { isProblem } from '~/api/problem';
import type { Cluster, Operation } from '~/api/schema';
import { useCommands, type Command } from '~/app/palette';
import { deletedClustersQuery, UndeleteDialog } from '~/features/bin';
import { clusterOperationsQuery, doneText, ObjectBar } from '~/features/operations';
import { useKeys } from '~/shared/lib/hotkeys';
import { asSentence } from '~/shared/lib/localTimes';
import { lookOf } from '~/shared/lib/statuses';
import { useMay } from '~/shared/lib/role';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { CardsSkeleton, Waiting } from '~/shared/ui/Skeletons';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { LinkButton } from '~/shared/ui/LinkButton';
import { Time } from '~/shared/ui/Time';
import { clean, type RestoreSearch } from '~/search';
import { heardAt, isKept, modeTitle } from '../model';
import { clusterBackupsQuery, clusterQuery } from '../queries';
import { ClusterActions } from './ClusterActions';
import { ClusterTabs, useTabs } from './ClusterTabs';
import { DialogContext, type Dialog } from './dialogContext';
import { ClusterDialogs } from './dialogs';
import { useCanAddNodes, useEngineTitle } from './useEngine';
import classes from './ClusterPage.module.css';

const RestoreDialog = lazy(async () => ({ default: (await import('~/features/restores')).RestoreDialog }));
const AttachedRestore = lazy(async () => ({ default: (await import('~/features/restores')).AttachedRestore }));
const RestoreResult = lazy(async () => ({ default: (await import('~/features/restores')).RestoreResult }));

/** What stands around every tab of a cluster: its name, its state, what is being done to it. */
export function ClusterPage() {
  const { project, cluster: name } = useParams({ from: '/shell/p/$project/clusters/$cluster' });
  const query = useQuery(clusterQuery(project, name));
  const { dialog, open, close } = useDialogs();
  const moved = useAddress(project, name, query.data);
  if (query.isPending || moved) {
    return (
      <Waiting>
        <CardsSkeleton />
      </Waiting>
    );
  }
  if (!query.data) {
    return isProblem(query.error, 404) ? (
      <NotThere project={project} name={name} />
    ) : (
      <ErrorCard error={query.error} things={`the cluster ${name}`} project={project} retry={() => void query.refetch()} />
    );
  }
  const cluster = query.data;
  return (
    <DialogContext value={open}>
      <Stack gap="md" maw={1440}>
        <Head project={project} cluster={cluster} open={open} />
        <ClusterTabs project={project} cluster={cluster} />
        {cluster.attached ? <AttachedOutlet project={project} cluster={cluster} /> : <Outlet />}
      </Stack>
      {dialog ? <ClusterDialogs project={project} cluster={cluster} dialog={dialog} onClose={close} /> : null}
      <Restoring project={project} cluster={cluster} />
    </DialogContext>
  );
}

/** A link may lead to a tab that an attached cluster lacks, and whose requests would be refused. */
function AttachedOutlet({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const tabs = useTabs(project, c);
  const tabOf = (path: string) => /^\/p\/[^/]+\/clusters\/[^/]+\/([^/]+)/.exec(path)?.[1];
  const asked = tabOf(useChildMatches({ select: (matches) => matches[0]?.pathname ?? '' }));
  if (tabs.some((tab) => tabOf(tab.to) === asked)) return <Outlet />;
  return <EmptyState action={<LinkButton to={`/p/${project}/clusters/${c.status === 'deleted' ? c.id : c.name}/backups`}>View backups</LinkButton>}>This page is not available for attached clusters. Mainstay only backs up {c.name}.</EmptyState>;
}

/** One dialog at a time. That for a restore is in the address, so that it can be sent to somebody. */
function useDialogs() {
  const [dialog, setDialog] = useState<Exclude<Dialog, { what: 'restore' }>>();
  const navigate = useNavigate();
  const open = useCallback(
    (next: Dialog) => {
      if (next.what !== 'restore') return setDialog(next);
      return void navigate({ to: '.', search: (before: object) => ({ ...before, backup: undefined, restore: next.backup }) } as never);
    },
    [navigate],
  );
  return { dialog, open, close: () => setDialog(undefined) };
}

/** The restore dialog opens over the page that one is on. */
function Restoring({ project, cluster }: { project: string; cluster: Cluster }) {
  const { restore, at, to } = useSearch({ from: '/shell/p/$project/clusters/$cluster' });
  const navigate = useNavigate();
  if (!restore) return null;
  const change = (asked: RestoreSearch) => void navigate({ to: '.', search: (before: object) => clean({ ...before, ...asked }), replace: true } as never);
  const close = () => change({ restore: undefined, at: undefined, to: undefined });
  return (
    <Suspense>
      {cluster.attached ? (
        <AttachedRestore project={project} cluster={cluster} backup={restore} onClose={close} />
      ) : (
        <RestoreDialog project={project} cluster={cluster} asked={{ restore, at, to }} onChange={change} onClose={close} />
      )}
    </Suspense>
  );
}

/**
 * A name belongs to a cluster while that is there; afterwards it may be another's. The page of a deleted one has its id as address:
 * whoever comes by its name is sent there, and back when it is restored.
 */
function useAddress(project: string, address: string, cluster: Cluster | undefined): boolean {
  const client = useQueryClient();
  const navigate = useNavigate();
  const right = cluster?.status === 'deleted' ? cluster.id : cluster?.name;
  const wrong = right !== undefined && right !== address && (cluster?.status === 'deleted' || address === cluster?.id);
  useEffect(() => {
    if (!wrong) return;
    client.setQueryData(clusterQuery(project, right).queryKey, cluster);
    client.removeQueries({ queryKey: clusterQuery(project, address).queryKey, exact: true });
    void navigate({ to: '/p/$project/clusters/$cluster', params: { project, cluster: right }, replace: true });
  }, [address, client, cluster, navigate, project, right, wrong]);
  return wrong;
}

function NotThere({ project, name }: { project: string; name: string }) {
  const { data } = useQuery(deletedClustersQuery(project));
  const deleted = data?.items.filter((c) => c.status === 'deleted' && c.name === name).toSorted((a, b) => (b.deleted_at ?? '').localeCompare(a.deleted_at ?? ''))[0];
  useAddress(project, name, deleted);
  return (
    <>
      <PageHead title="Not found" />
      <EmptyState action={
          <>
            <LinkButton to={`/p/${project}/bin`}>Recycle bin</LinkButton>
            <LinkButton to={`/p/${project}/clusters`}>All clusters</LinkButton>
          </>
        }>
        There is no cluster named {name} in {project}. If it was deleted, it may be in the recycle bin.
      </EmptyState>
    </>
  );
}

function Head({ project, cluster: c, open }: { project: string; cluster: Cluster; open: (dialog: Dialog) => void }) {
  const engineTitle = useEngineTitle();
  const heard = heardAt(c);
  const { data: operations } = useQuery({ ...clusterOperationsQuery(project, c.name), enabled: c.status === 'updating' });
  const isMigrating = c.status === 'updating' && operations?.items.some((o) => o.kind === 'migrate' && o.status === 'running');
  const tone = lookOf('cluster', c.status).tone;
  useShortcuts(project, c, open);
  return (
    <div className={classes.head}>
      <PageHead
        name={c.name}
        title={
          <>
            <span>{c.name}</span>
            {c.protected ? <IconLock size={16} stroke={1.75} role="img" aria-label="Protected" /> : null}
            <StatusBadge noun="cluster" status={c.status} observedAt={heard ? new Date(heard).toISOString() : undefined} />
            <span className={classes.engine}>
              {engineTitle(c.engine, c.version)} · {c.attached ? 'attached' : modeTitle(c.mode)}
              {c.plan ? ` · plan ${c.plan}` : ''}
            </span>
          </>
        }
      >
        {c.status === 'deleted' ? null : <ClusterActions project={project} cluster={c} open={open} />}
      </PageHead>
      <div className={classes.news}>
        {c.status === 'deleted' ? (
          <Deleted project={project} cluster={c} />
        ) : null}
        {c.status_reason && c.status !== 'running' && c.status !== 'deleted' && c.status !== 'stopped' ? (
          <Sentence
            tone={tone}
            banner
            action={
              isMigrating ? (
                <ActButton needs="owner" size="compact-sm" variant="default" onClick={() => open({ what: 'migrate' })}>
                  Show migration
                </ActButton>
              ) : undefined
            }
          >
            {c.status_reason}
          </Sentence>
        ) : null}
        {(c.alerts ?? [])
          .filter((a) => a.state !== 'cleared')
          .map((a) => (
            <Sentence key={a.id} tone="warn" banner>
              {asSentence(a.sentence)}
            </Sentence>
          ))}
        <ObjectBar project={project} cluster={c.name} id={c.status === 'deleted' ? c.id : undefined} result={(o) => restored(project, c.name, o)} />
      </div>
    </div>
  );
}

/** A restore in place says to when, and can be undone. */
function restored(project: string, cluster: string, o: Operation) {
  const id = (o.output as { restore?: string } | null)?.restore;
  if (o.kind !== 'restore_in_place' || o.status !== 'succeeded' || !id) return undefined;
  return (
    <Suspense fallback={doneText(o)}>
      <RestoreResult project={project} cluster={cluster} id={id} />
    </Suspense>
  );
}

/** A deleted cluster has one next step. */
function Deleted({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const [asked, setAsked] = useState(false);
  const { data: backups } = useQuery(clusterBackupsQuery(project, c.id));
  const none = c.recoverability.to ? undefined : `No good backup of ${c.name} is left.`;
  if (c.attached) {
    return (
      <Sentence tone="idle" banner>
        {c.name} was deleted from Mainstay at <Time at={c.deleted_at} /> and is no longer backed up. To restore a backup, choose “Restore…” in the backup’s menu.
      </Sentence>
    );
  }
  return (
    <>
      <Sentence
        tone="idle"
        banner
        action={
          <ActButton needs="owner" size="compact-md" blocked={none} onClick={() => setAsked(true)}>
            Restore cluster
          </ActButton>
        }
      >
        {c.name} was deleted at <Time at={c.deleted_at} />.{' '}
        {c.deleted_until ? (
          <>
            You can restore it until <Time at={c.deleted_until} />.
          </>
        ) : null}
      </Sentence>
      {asked ? <UndeleteDialog project={project} cluster={c} backups={(backups?.items ?? []).filter(isKept)} onClose={() => setAsked(false)} /> : null}
    </>
  );
}

/** Keys of the page, and what the palette lists for it. */
function useShortcuts(project: string, c: Cluster, open: (dialog: Dialog) => void) {
  const tabs = useTabs(project, c);
  const navigate = useNavigate();
  const [operator, admin] = [useMay('operator'), useMay('admin')];
  const go = (to: string) => void navigate({ to });
  const live = c.status !== 'deleted';
  const manages = admin && !c.attached;
  const canAdd = useCanAddNodes(project, c);
  const restore = () => open({ what: 'restore', backup: 'newest' });
  useKeys({
    ...Object.fromEntries(tabs.map((tab, n) => [String(n + 1), () => go(tab.to)])),
    ...(operator && live ? { b: () => open({ what: 'backup' }), r: restore } : {}),
  });
  const command = (id: string, label: string, dialog: Dialog, may = manages): Command | false => may && live && { id, label, run: () => open(dialog) };
  const offered = [
    command('backup', `Back up ${c.name} now…`, { what: 'backup' }, operator),
    operator && live && { id: 'restore', label: `Restore ${c.name}…`, run: restore },
    admin && live && { id: 'schedule', label: `Add a backup schedule to ${c.name}…`, run: () => void navigate({ to: '/p/$project/clusters/$cluster/backups', params: { project, cluster: c.name }, search: { schedule: '+' } }) },
    { id: 'address', label: `Copy the ${c.attached ? '' : 'read-write '}address of ${c.name}`, run: () => void navigator.clipboard.writeText(`${c.endpoints.read_write.host}:${c.endpoints.read_write.port}`).catch(() => undefined) },
    canAdd && command('add', `Add node to ${c.name}…`, { what: 'add' }),
    ...c.nodes.filter((n) => n.role !== 'primary').map((n) => command(`promote-${n.id}`, `Promote ${n.name}…`, { what: 'promote', node: n.name })),
    ...c.nodes.map((n) => command(`reboot-${n.id}`, `Restart ${n.name}…`, { what: 'reboot', node: n.name }, operator)),
    c.nodes.length > 1 && command('resync', `Resync ${c.name}…`, { what: 'resync' }),
    command('rotate', `Rotate credentials of ${c.name}…`, { what: 'rotate' }),
    c.status === 'stopped' ? command('start', `Start ${c.name}`, { what: 'start' }) : command('stop', `Stop ${c.name}…`, { what: 'stop' }),
    command('restart', `Restart ${c.name}…`, { what: 'restart' }),
    command('delete', `Delete ${c.name}…`, { what: 'delete' }, admin),
    ...tabs.map((tab): Command => ({ id: `tab-${tab.label}`, label: `${c.name}: ${tab.label}`, run: () => go(tab.to) })),
  ];
  useCommands(offered.filter((o) => o !== false));
}
