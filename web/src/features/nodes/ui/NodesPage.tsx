import type { ReactNode } from 'react';
import { Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link, useNavigate, useParams, useSearch } from '@tanstack/react-router';
import type { Cluster, Host, Node } from '~/api/schema';
import { clusterQuery, useDialog } from '~/features/clusters';
import { placeText, useHosts } from '~/features/hosts';
import { PlannedMaintenance } from '~/features/maintenance';
import { UsageText, useUsage, type NodeUsage, type Resource } from '~/features/metrics';
import { useKeys } from '~/shared/lib/hotkeys';
import { isMultiPrimary, nodeLook, resyncBlocked, roleText } from '~/shared/lib/nodes';
import { trouble } from '~/shared/lib/statuses';
import { useTitle } from '~/shared/lib/title';
import { useMay } from '~/shared/lib/role';
import { DataTable, type Column, type MenuItem } from '~/shared/ui/DataTable';
import { Lag } from '~/shared/ui/Lag';
import { ActButton } from '~/shared/ui/RoleGate';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { ViewTabs } from '~/shared/ui/Tabs';
import { Time } from '~/shared/ui/Time';
import { clean, sortOf, sortText } from '~/search';
import { Message } from '~/shared/ui/Message';
import { planName } from '../model';
import { NodeDrawer } from './NodeDrawer';
import { TakeoverCard } from './TakeoverCard';
import { TakeoverTimeline } from './TakeoverTimeline';
import { Topology } from './Topology';
import classes from './NodesPage.module.css';

const VIEWS = [
  [undefined, 'Table'],
  ['topology', 'Topology'],
] as const;

/** The page that shows the nodes of a cluster with their roles, lag and usage, as a table or as a topology drawing. */
export function NodesPage() {
  const { project, cluster: name } = useParams({
    from: '/shell/p/$project/clusters/$cluster/nodes',
  });
  const search = useSearch({ from: '/shell/p/$project/clusters/$cluster/nodes' });
  const navigate = useNavigate({ from: '/p/$project/clusters/$cluster/nodes' });
  const { data: cluster } = useQuery(clusterQuery(project, name));
  const open = useDialog();
  useTitle(name, 'Nodes');
  const change = (part: typeof search, replace = true) =>
    void navigate({ search: (before) => clean({ ...before, ...part }), replace });
  const toggleView = () => change({ view: search.view ? undefined : 'topology' });
  useKeys({ e: toggleView });
  const showMetrics = (node: string) =>
    void navigate({
      to: '/p/$project/clusters/$cluster/metrics',
      params: { project, cluster: name },
      search: clean({ without: cluster?.nodes.map((n) => n.name).filter((n) => n !== node) }),
    });
  const showLogs = (node: string) =>
    void navigate({
      to: '/p/$project/clusters/$cluster/logs',
      params: { project, cluster: name },
      search: { node },
    });
  const hosts = useHosts(project);
  const menu = useNodeMenu(cluster, hosts.length > 1, showLogs, showMetrics);
  const { usage } = useUsage(project, name, cluster?.nodes ?? []);
  if (!cluster) return null;
  const openDrawer = (n: Node) => change({ node: n.name }, false);
  const link = (n: Node) => (
    <Link
      from="/p/$project/clusters/$cluster/nodes"
      to="."
      search={(before) => ({ ...before, node: n.name })}
      className={classes.name}
    >
      {n.name}
    </Link>
  );
  const timeline = cluster.host_failover?.timeline;
  return (
    <Stack gap="md">
      <Group justify="space-between" gap="sm">
        <ViewTabs
          label="Views"
          views={VIEWS}
          value={search.view}
          onChange={(view) => change({ view })}
        />
        <Group gap="sm">
          <ActButton
            needs="admin"
            variant="default"
            blocked={
              !['running', 'degraded'].includes(cluster.status) && `${cluster.name} is not running.`
            }
            onClick={() => open({ what: 'resize' })}
          >
            Resize…
          </ActButton>
          <ActButton
            needs="admin"
            variant="default"
            blocked={resyncBlocked(cluster)}
            onClick={() => open({ what: 'resync' })}
          >
            Resync…
          </ActButton>
        </Group>
      </Group>
      <PlannedMaintenance project={project} cluster={cluster} />
      {cluster.host_failover ? <TakeoverCard cluster={cluster} /> : null}
      {timeline?.under_way ? <TakeoverTimeline timeline={timeline} /> : null}
      {search.view === 'topology' ? (
        <Topology cluster={cluster} hosts={hosts} onOpen={openDrawer} />
      ) : (
        <DataTable
          caption={`Nodes of ${cluster.name}`}
          table="nodes"
          rows={[...cluster.nodes]}
          columns={columns(cluster, hosts, link, usage)}
          id={(n) => n.id}
          name={(n) => n.name}
          onOpen={openDrawer}
          menu={menu}
          sort={sortOf(search.sort)}
          onSort={(sort) => change({ sort: sortText(sort) })}
          flashOn={(n) => `${n.status} ${n.role}`}
          card={(n) => (
            <>
              <Group justify="space-between" wrap="nowrap" gap="sm">
                {link(n)}
                <StatusBadge noun="node" status={n.status} look={nodeLook(n)} />
              </Group>
              <Text size="sm" c="dimmed">
                {roleText(cluster, n)} on {placeText(hosts, n.host)}
                {n.role === 'primary' ? null : (
                  <>
                    {' · '}
                    <Lag node={n} />
                  </>
                )}
              </Text>
            </>
          )}
        />
      )}
      {timeline && !timeline.under_way ? <TakeoverTimeline timeline={timeline} /> : null}
      <NodeDrawer
        project={project}
        cluster={cluster}
        name={search.node}
        onClose={() => change({ node: undefined })}
      />
    </Stack>
  );
}

/** Returns the columns of the node table. The plan has a column only if the nodes differ in it. */
function columns(
  cluster: Cluster,
  hosts: readonly Host[],
  link: (n: Node) => ReactNode,
  usage: (n: Node) => NodeUsage,
): Column<Node>[] {
  const usageColumn = (head: Resource): Column<Node> => ({
    id: head.toLowerCase(),
    head,
    number: true,
    sort: (n) => usage(n)[head]?.share,
    cell: (n) => <UsageText usage={usage(n)[head]} />,
  });
  return [
    { id: 'name', head: 'Name', name: true, text: (n) => n.name, cell: link },
    {
      id: 'role',
      head: 'Role',
      sort: (n) => `${n.shard ?? ''} ${n.role}`,
      cell: (n) => roleText(cluster, n),
    },
    {
      id: 'status',
      head: 'Status',
      width: 140,
      text: (n) => nodeLook(n).word,
      sort: (n) => trouble(nodeLook(n).tone),
      cell: (n) => (
        <>
          <StatusBadge
            noun="node"
            status={n.status}
            look={nodeLook(n)}
            observedAt={n.observed_at}
          />
          {n.status_reason ? (
            <span className={classes.reason}>
              <Message text={n.status_reason} actions={n.status_reason_actions} />
            </span>
          ) : null}
        </>
      ),
    },
    {
      id: 'lag',
      head: 'Lag',
      number: true,
      sort: (n) => n.lag_bytes,
      cell: (n) => <Lag node={n} />,
    },
    {
      id: 'host',
      head: 'Host',
      name: true,
      text: (n) => `${placeText(hosts, n.host)} ${n.address}:${n.port}`,
      cell: (n) => (
        <>
          {placeText(hosts, n.host)}{' '}
          <code className={classes.address}>{`${n.address}:${n.port}`}</code>
        </>
      ),
    },
    ...(cluster.nodes.some((n) => planName(n) !== planName(cluster.nodes[0] ?? n))
      ? [{ id: 'plan', head: 'Plan', cell: planName }]
      : []),
    usageColumn('CPU'),
    usageColumn('Memory'),
    usageColumn('Disk'),
    usageColumn('Connections'),
    {
      id: 'age',
      head: 'Created',
      sort: (n) => n.created_at,
      cell: (n) => <Time at={n.created_at} as="age" />,
    },
  ];
}

/** Returns a function that builds the menu of a node, with the items that the user's role allows. */
function useNodeMenu(
  cluster: Cluster | undefined,
  severalHosts: boolean,
  showLogs: (node: string) => void,
  showMetrics: (node: string) => void,
) {
  const open = useDialog();
  const [operator, admin] = [useMay('operator'), useMay('admin')];
  return (n: Node): MenuItem[] => {
    if (!cluster) return [];
    const items: (MenuItem | false)[] = [
      { label: 'Logs', onClick: () => showLogs(n.name) },
      { label: 'Metrics', onClick: () => showMetrics(n.name) },
      admin &&
        !isMultiPrimary(cluster) && {
          label: 'Promote…',
          divided: true,
          onClick: () => open({ what: 'promote', node: n.name }),
        },
      operator && { label: 'Restart…', onClick: () => open({ what: 'reboot', node: n.name }) },
      admin &&
        severalHosts && { label: 'Move…', onClick: () => open({ what: 'move', node: n.name }) },
      admin && {
        label: 'Remove…',
        danger: true,
        onClick: () => open({ what: 'remove', node: n.name }),
      },
    ];
    return items.filter((i) => i !== false);
  };
}
