import { Card, Group, Progress, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import type { Host, HostNode } from '~/api/schema';
import { clustersQuery, useEngineTitle } from '~/features/clusters';
import { monthlyText } from '~/features/providers';
import { count } from '~/shared/lib/bytes';
import { useStanding } from '~/shared/lib/role';
import { RowMenu, type MenuItem } from '~/shared/ui/DataTable';
import { ActError } from '~/shared/ui/ErrorCard';
import { Facts } from '~/shared/ui/Facts';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Unknown } from '~/shared/ui/Time';
import {
  diskUse,
  drainBlocked,
  labelLines,
  memoryUse,
  reasonTone,
  removeBlocked,
  type Use,
} from '../model';
import { useChangeHost } from '../queries';
import { useProjectName } from './useProjectName';
import classes from './Hosts.module.css';

/** The dialogs that the menu of a host can open. */
export type HostAsk = 'edit' | 'ssh' | 'gateway' | 'drain' | 'replace' | 'remove';

const UNMEASURED = 'No current measurement';

/**
 * The card of a host: its status, capacity, engines and nodes, and a menu for administrators. `host.first` marks the host that runs
 * Mainstay itself.
 */
export function HostCard({
  project,
  host: h,
  hosts,
  onAsk,
}: {
  project: string;
  host: Host;
  hosts: readonly Host[];
  onAsk: (what: HostAsk) => void;
}) {
  const engineTitle = useEngineTitle();
  const { administrator } = useStanding();
  const change = useChangeHost(project, h.id);
  const items: MenuItem[] = [
    { label: 'Edit…', onClick: () => onAsk('edit') },
    ...(h.first ? [] : [{ label: 'SSH login…', onClick: () => onAsk('ssh') }]),
    ...(h.gateway?.outdated || h.gateway?.draining.length
      ? [{ label: 'Replace gateway…', onClick: () => onAsk('gateway') }]
      : []),
    { label: 'Drain…', blocked: drainBlocked(h, hosts), onClick: () => onAsk('drain') },
    ...(h.drained
      ? [{ label: 'Allow new nodes', onClick: () => change.mutate({ drained: false }) }]
      : []),
    {
      label: 'Replace…',
      blocked: h.first ? removeBlocked(h) : undefined,
      onClick: () => onAsk('replace'),
    },
    {
      label: 'Remove…',
      danger: true,
      divided: true,
      blocked: removeBlocked(h),
      onClick: () => onAsk('remove'),
    },
  ];
  const engines = Object.entries(h.engines).map(([name, versions]) => (
    <div key={name}>{`${engineTitle(name)} ${versions.join(', ')}`}</div>
  ));
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label={`Host ${h.name}`}>
      <Stack gap="sm">
        <Group gap="sm" wrap="nowrap" align="flex-start">
          <h2 className={classes.title}>{h.name}</h2>
          <StatusBadge noun="host" status={h.status} observedAt={h.answered_at} />
          {administrator ? <RowMenu name={h.name} items={() => items} /> : null}
        </Group>
        {h.status_reason ? (
          <Sentence tone={reasonTone(h)} banner>
            <Message text={h.status_reason} actions={h.status_reason_actions} />
          </Sentence>
        ) : null}
        {h.first && hosts.length > 1 ? (
          <Sentence tone="idle">Runs the dashboard and the API.</Sentence>
        ) : null}
        {h.standby ? (
          <Sentence tone="idle">
            Standby: takes over the dashboard, the API and backups if the first host fails.
          </Sentence>
        ) : null}
        {h.drained ? <Sentence tone="idle">Gets no new nodes.</Sentence> : null}
        <div className={classes.facts}>
          <Facts
            facts={[
              [
                'Address',
                h.address ? (
                  <code key="a">{h.address}</code>
                ) : (
                  <Unknown key="a" why="Mainstay was not started with --host-address" />
                ),
              ],
              ...(h.listen_address
                ? [['Listens on', <code key="l">{h.listen_address}</code>] as const]
                : []),
              ...(h.ssh ? [['SSH login', <code key="s">{h.ssh}</code>] as const] : []),
              ...(h.machine
                ? [
                    [
                      'Machine',
                      `${h.machine.plan} at ${h.machine.provider} · ${monthlyText(h.machine.price)}`,
                    ] as const,
                  ]
                : []),
              ['Region', h.region ?? <Unknown key="r" why="No region set" />],
              ['Labels', labelLines(h.labels).join(', ') || <Unknown key="l" why="No labels" />],
              ['CPUs', h.capacity?.cpus ?? <Unknown key="c" why={UNMEASURED} />],
              [
                'Memory',
                <Bar key="m" name="Memory" use={h.capacity ? memoryUse(h.capacity) : undefined} />,
              ],
              [
                'Disk',
                <Bar key="d" name="Disk" use={h.capacity ? diskUse(h.capacity) : undefined} />,
              ],
              [
                'Engines',
                engines.length > 0 ? (
                  engines
                ) : h.version ? (
                  'None installed'
                ) : (
                  <Unknown key="e" why="Not reported yet" />
                ),
              ],
              ['Nodes', <Nodes key="n" host={h} />],
            ]}
          />
        </div>
        <ActError error={change.error} />
      </Stack>
    </Card>
  );
}

function Bar({ name, use }: { name: string; use?: Use }) {
  if (!use) return <Unknown why={UNMEASURED} />;
  return (
    <>
      {use.text}
      <Progress value={Math.round(use.percent)} size={6} my={4} aria-label={`${name} used`} />
    </>
  );
}

function Nodes({ host: h }: { host: Host }) {
  if (h.node_count === 0) return 'None';
  const hidden = h.node_count - h.nodes.length;
  return (
    <ul className={classes.list}>
      {h.nodes.map((n) => (
        <NodeLine key={`${n.cluster} ${n.name}`} node={n} />
      ))}
      {hidden > 0 ? (
        <li className={classes.dim}>{count(hidden, 'node')} in other projects</li>
      ) : null}
    </ul>
  );
}

/** A link to a node. The API gives the IDs of its project and cluster; the link uses these until the names are loaded. */
function NodeLine({ node: n }: { node: HostNode }) {
  const here = useStanding().project;
  const name = useProjectName(n.project);
  const project = name ?? n.project;
  const { data } = useQuery({ ...clustersQuery(project), enabled: name !== undefined });
  const cluster = data?.items.find((c) => c.id === n.cluster)?.name ?? n.cluster;
  return (
    <li>
      <Link to="/p/$project/clusters/$cluster/nodes" params={{ project, cluster }}>
        {n.name}
      </Link>
      {n.role === 'primary' ? ' · Primary' : null}
      {name && name !== here ? <span className={classes.dim}> · project {name}</span> : null}
    </li>
  );
}
