import { Group, Stack } from '@mantine/core';
import { IconLock } from '@tabler/icons-react';
import { useQuery, useQueryClient } from '@tanstack/react-query';
import { Outlet, useChildMatches, useNavigate, useParams, useSearch } from '@tanstack/react-router';
import { useCallback, useEffect, useState } from 'react';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { useCommands, type Command } from '~/app/palette';
import { deletedClustersQuery } from '~/features/bin';
import { recentOperationsQuery } from '~/features/operations';
import { failureOf } from '~/shared/lib/failure';
import { useKeys } from '~/shared/lib/hotkeys';
import { isSharded, resyncBlocked } from '~/shared/lib/nodes';
import { useMay } from '~/shared/lib/role';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { PageHead } from '~/shared/ui/PageHead';
import { Sentence } from '~/shared/ui/Sentence';
import { CardsSkeleton, Waiting } from '~/shared/ui/Skeletons';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { LinkButton } from '~/shared/ui/LinkButton';
import { clean, type RestoreSearch } from '~/search';
import { canShard } from '../catalogue';
import { heardAt, modeTitle } from '../model';
import { clusterQuery, clustersQuery } from '../queries';
import { pageAddress, pagePath, tabWith, type TabPage } from '../tabs';
import { Banners } from './Banners';
import { ClusterActions } from './ClusterActions';
import { ClusterTabs, useTabs } from './ClusterTabs';
import { DialogContext, linkedDialog, type Dialog } from './dialogContext';
import { ClusterDialogs, ClusterRestore } from './lazyDialogs';
import { useCanAddNodes, useEngine, useEngineTitle } from './useEngine';
import classes from './ClusterPage.module.css';

/** The frame around all pages of a cluster: its header, banners, tabs and dialogs. */
export function ClusterPage() {
  const { project, cluster: name } = useParams({ from: '/shell/p/$project/clusters/$cluster' });
  const query = useQuery(clusterQuery(project, name));
  const { dialog, open, close } = useDialogs();
  const isRedirecting = useCanonicalAddress(project, name, query.data);
  // A cluster whose creation fails is removed while the cache still has it, so a 404 counts even if there is cached data.
  const isGone = isProblem(query.error, 404);
  // A new cluster may have the name by now, so a cached 404 is not shown while it is being checked.
  const isRechecking = isGone && query.isFetching && !query.isFetchedAfterMount;
  if (query.isPending || isRedirecting || isRechecking) {
    return (
      <Waiting>
        <CardsSkeleton />
      </Waiting>
    );
  }
  if (isGone) return <NotThere project={project} name={name} />;
  if (!query.data)
    return (
      <ErrorCard
        error={query.error}
        things={`the cluster ${name}`}
        project={project}
        retry={() => void query.refetch()}
      />
    );
  const cluster = query.data;
  return (
    <DialogContext value={open}>
      <Stack gap="md" maw={1440}>
        <Head project={project} cluster={cluster} open={open} />
        <ClusterTabs project={project} cluster={cluster} />
        {cluster.attached ? <AttachedOutlet project={project} cluster={cluster} /> : <Outlet />}
      </Stack>
      {dialog ? (
        <ClusterDialogs
          key={JSON.stringify(dialog)}
          project={project}
          cluster={cluster}
          dialog={dialog}
          onClose={close}
        />
      ) : null}
      <Restoring project={project} cluster={cluster} />
    </DialogContext>
  );
}

/** Shows the current page only if an attached cluster has it. A link may lead to another page, whose requests the server would refuse. */
function AttachedOutlet({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const tabs = useTabs(project, c);
  const asked = pagePath(useChildMatches({ select: (matches) => matches[0]?.pathname ?? '' }));
  if (tabWith(tabs, asked)) return <Outlet />;
  return (
    <EmptyState
      action={
        <LinkButton to={`/p/${project}/clusters/${c.status === 'deleted' ? c.id : c.name}/backups`}>
          View backups
        </LinkButton>
      }
    >
      This page is not available for attached clusters. Mainstay only backs up {c.name}.
    </EmptyState>
  );
}

/**
 * Tracks the one open dialog. The restore dialog is kept in the URL, so that it can be shared. A link can name any other dialog in the URL
 * too, which then takes precedence over the local state.
 */
function useDialogs() {
  const [dialog, setDialog] = useState<Exclude<Dialog, { what: 'restore' }>>();
  const linked = linkedDialog(useSearch({ from: '/shell/p/$project/clusters/$cluster' }));
  const navigate = useNavigate();
  const open = useCallback(
    (next: Dialog) => {
      if (next.what !== 'restore') return setDialog(next);
      return void navigate({
        to: '.',
        search: (before: object) => ({
          ...before,
          backup: undefined,
          change: undefined,
          restore: next.backup,
        }),
      } as never);
    },
    [navigate],
  );
  const close = () => {
    setDialog(undefined);
    if (linked)
      void navigate({
        to: '.',
        search: (before: object) => clean({ ...before, dialog: undefined, subject: undefined }),
        replace: true,
      } as never);
  };
  return { dialog: linked ?? dialog, open, close };
}

/** Shows the restore dialog over the current page if the URL asks for it. */
function Restoring({ project, cluster }: { project: string; cluster: Cluster }) {
  const { restore, at, before, to } = useSearch({ from: '/shell/p/$project/clusters/$cluster' });
  const navigate = useNavigate();
  if (!restore) return null;
  const change = (asked: RestoreSearch) =>
    void navigate({
      to: '.',
      search: (search: object) => clean({ ...search, ...asked }),
      replace: true,
    } as never);
  const close = () =>
    change({ restore: undefined, at: undefined, before: undefined, to: undefined });
  return (
    <ClusterRestore
      project={project}
      cluster={cluster}
      asked={{ restore, at, before, to }}
      onChange={change}
      onClose={close}
    />
  );
}

/**
 * Redirects to the cluster's canonical URL, and returns whether it is doing so. A deleted cluster is addressed by its ID, because its name
 * can be used again; after it is restored, it is addressed by its name. The cached cluster moves to the new query key.
 */
function useCanonicalAddress(
  project: string,
  address: string,
  cluster: Cluster | undefined,
): boolean {
  const client = useQueryClient();
  const navigate = useNavigate();
  const canonical = cluster?.status === 'deleted' ? cluster.id : cluster?.name;
  const needsRedirect =
    canonical !== undefined &&
    canonical !== address &&
    (cluster?.status === 'deleted' || address === cluster?.id);
  useEffect(() => {
    if (!needsRedirect) return;
    client.setQueryData(clusterQuery(project, canonical).queryKey, cluster);
    client.removeQueries({ queryKey: clusterQuery(project, address).queryKey, exact: true });
    void navigate({
      to: '/p/$project/clusters/$cluster',
      params: { project, cluster: canonical },
      replace: true,
    });
  }, [address, client, cluster, navigate, project, canonical, needsRedirect]);
  return needsRedirect;
}

/**
 * Handles a name that no cluster has. It redirects to the cluster of that name that was deleted last, or else says why the creation failed
 * or that nothing was found.
 */
function NotThere({ project, name }: { project: string; name: string }) {
  const { data } = useQuery(deletedClustersQuery(project));
  const deleted = data?.items
    .filter((c) => c.status === 'deleted' && c.name === name)
    .toSorted((a, b) => (b.deleted_at ?? '').localeCompare(a.deleted_at ?? ''))[0];
  useCanonicalAddress(project, name, deleted);
  const lastOperation = useQuery(recentOperationsQuery(project)).data?.items.find(
    (o) => o.cluster === name,
  );
  if (data && !deleted && lastOperation?.status === 'failed') {
    const failure = failureOf(lastOperation);
    return (
      <>
        <PageHead title={`${name} was not created`} />
        <Sentence tone="bad" banner>
          {failure ? <Message {...failure} /> : null}
        </Sentence>
        <Group gap="sm" mt="md">
          <LinkButton
            to={`/p/${project}/operations`}
            search={{ show: 'all', op: lastOperation.id }}
          >
            View operation
          </LinkButton>
          <LinkButton to={`/p/${project}/clusters`}>All clusters</LinkButton>
        </Group>
      </>
    );
  }
  return (
    <>
      <PageHead title="Not found" />
      <EmptyState
        action={
          <>
            <LinkButton to={`/p/${project}/bin`}>Recycle bin</LinkButton>
            <LinkButton to={`/p/${project}/clusters`}>All clusters</LinkButton>
          </>
        }
      >
        There is no cluster named {name} in {project}. If it was deleted, it may be in the recycle
        bin.
      </EmptyState>
    </>
  );
}

function Head({
  project,
  cluster: c,
  open,
}: {
  project: string;
  cluster: Cluster;
  open: (dialog: Dialog) => void;
}) {
  const engineTitle = useEngineTitle();
  const heard = heardAt(c);
  const source = useQuery({
    ...clustersQuery(project),
    enabled: Boolean(c.copy_of),
  }).data?.items.find((other) => other.id === c.copy_of);
  useShortcuts(project, c, open);
  return (
    <div className={classes.head}>
      <PageHead
        name={c.name}
        title={
          <>
            <span>{c.name}</span>
            {c.protected ? (
              <IconLock size={16} stroke={1.75} role="img" aria-label="Protected" />
            ) : null}
            <StatusBadge
              noun="cluster"
              status={c.status}
              observedAt={heard ? new Date(heard).toISOString() : undefined}
            />
            <span className={classes.engine}>
              {engineTitle(c.engine, c.version)} ·{' '}
              {c.attached ? 'attached' : modeTitle(c.mode_label || c.mode)}
              {c.plan ? ` · plan\u00a0${c.plan}` : ''}
              {c.copy_of ? ` · staging copy${source ? ` of ${source.name}` : ''}` : ''}
            </span>
          </>
        }
      >
        {c.status === 'deleted' ? null : (
          <ClusterActions project={project} cluster={c} open={open} />
        )}
      </PageHead>
      <div className={classes.news}>
        <Banners project={project} cluster={c} />
      </div>
    </div>
  );
}

/** Registers the keyboard shortcuts of the page and the cluster's commands in the command palette. */
function useShortcuts(project: string, c: Cluster, open: (dialog: Dialog) => void) {
  const tabs = useTabs(project, c);
  const navigate = useNavigate();
  const [operator, admin, owner] = [useMay('operator'), useMay('admin'), useMay('owner')];
  const go = (page?: TabPage) =>
    void navigate({ to: pageAddress(project, c, page), search: page?.search as never });
  const live = c.status !== 'deleted';
  const manages = admin && !c.attached;
  const canAdd = useCanAddNodes(project, c);
  const engine = useEngine(project, c);
  const restore = () => open({ what: 'restore', backup: 'newest' });
  useKeys({
    ...Object.fromEntries(tabs.map((tab, n) => [String(n + 1), () => go(tab.pages[0])])),
    ...(operator && live ? { b: () => open({ what: 'backup' }), r: restore } : {}),
  });
  const command = (id: string, label: string, dialog: Dialog, may = manages): Command | false =>
    may && live && { id, label, run: () => open(dialog) };
  const offered = [
    command('backup', `Back up ${c.name} now…`, { what: 'backup' }, operator),
    operator && live && { id: 'restore', label: `Restore ${c.name}…`, run: restore },
    admin &&
      live && {
        id: 'schedule',
        label: `Add a backup schedule to ${c.name}…`,
        run: () =>
          void navigate({
            to: '/p/$project/clusters/$cluster/backups',
            params: { project, cluster: c.name },
            search: { schedule: '+' },
          }),
      },
    {
      id: 'address',
      label: `Copy the ${c.attached ? '' : 'read-write '}address of ${c.name}`,
      run: () =>
        void navigator.clipboard
          .writeText(`${c.endpoints.read_write.host}:${c.endpoints.read_write.port}`)
          .catch(() => undefined),
    },
    canAdd && command('add', `Add node to ${c.name}…`, { what: 'add' }),
    ...c.nodes
      .filter((n) => n.role !== 'primary')
      .map((n) =>
        command(`promote-${n.id}`, `Promote ${n.name}…`, { what: 'promote', node: n.name }),
      ),
    ...c.nodes.map((n) =>
      command(`reboot-${n.id}`, `Restart ${n.name}…`, { what: 'reboot', node: n.name }, operator),
    ),
    !resyncBlocked(c) && command('resync', `Resync ${c.name}…`, { what: 'resync' }),
    command('copy', `Create a staging copy of ${c.name}…`, { what: 'copy' }),
    command('rotate', `Rotate credentials of ${c.name}…`, { what: 'rotate' }),
    c.status === 'stopped'
      ? command('start', `Start ${c.name}`, { what: 'start' }, operator && !c.attached)
      : command('stop', `Stop ${c.name}…`, { what: 'stop' }),
    command('restart', `Restart ${c.name}…`, { what: 'restart' }, operator && !c.attached),
    command('resize', `Resize ${c.name}…`, { what: 'resize' }),
    command('upgrade', `Upgrade ${c.name}…`, { what: 'upgrade' }),
    canShard(engine) &&
      command(
        'shards',
        isSharded(c) ? `Change shards of ${c.name}…` : `Convert ${c.name} to shards…`,
        { what: 'shards' },
      ),
    command('delete', `Delete ${c.name}…`, { what: 'delete' }, owner),
    ...tabs.flatMap((tab) =>
      tab.pages.map((page): Command => ({
        id: `page-${page.label}`,
        label: `${c.name}: ${page.label}`,
        keywords: `${tab.label} ${page.keywords ?? ''}`,
        run: () => go(page),
      })),
    ),
  ];
  useCommands(offered.filter((o) => o !== false));
}
