import type { ReactNode } from 'react';
import { Tooltip } from '@mantine/core';
import { IconLock } from '@tabler/icons-react';
import { useConnection } from '~/api/connection';
import type { Cluster } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { asSentence } from '~/shared/lib/messages';
import { serverNow, useNow } from '~/shared/lib/now';
import { nodeLook } from '~/shared/lib/nodes';
import { trouble } from '~/shared/lib/statuses';
import { parse } from '~/shared/lib/time';
import type { Column } from '~/shared/ui/DataTable';
import { Duration } from '~/shared/ui/Duration';
import { StatusBadge, StatusIcon } from '~/shared/ui/StatusBadge';
import { Time, Unknown } from '~/shared/ui/Time';
import { heardAt, nodesSentence, recoverabilityOf, toneOf, type EngineTitle } from '../model';
import { isOffsiteBehind, needsOffsite } from '../offsite';
import classes from './ClusterList.module.css';

/** Returns the columns of the cluster list. `link` renders a cluster's name. */
export function clusterColumns(
  link: (c: Cluster) => ReactNode,
  engineTitle: EngineTitle,
): Column<Cluster>[] {
  return [
    {
      id: 'name',
      head: 'Name',
      name: true,
      width: 160,
      sort: (c) => c.name,
      cell: (c) => (
        <>
          <span className={classes.name}>
            {link(c)}
            {c.protected ? (
              <Tooltip label="Protected: it cannot be stopped or deleted">
                <IconLock size={14} stroke={1.75} role="img" aria-label="Protected" />
              </Tooltip>
            ) : null}
          </span>
          <CopyNote cluster={c} />
        </>
      ),
    },
    {
      id: 'status',
      head: 'Status',
      width: 160,
      sort: (c) => trouble(toneOf(c)),
      cell: (c) => <Status cluster={c} />,
    },
    {
      id: 'engine',
      head: 'Engine',
      sort: (c) => engineTitle(c.engine, c.version),
      cell: (c) => engineTitle(c.engine, c.version),
    },
    {
      id: 'nodes',
      head: 'Nodes',
      sort: (c) => c.nodes.length,
      cell: (c) =>
        c.attached ? (
          'attached'
        ) : (
          <span className={classes.nodes} role="img" aria-label={nodesSentence(c)}>
            {c.nodes.map((n) => (
              <StatusIcon
                key={n.id}
                noun="node"
                status={n.status}
                look={nodeLook(n)}
                name={`${n.name}: ${nodeLook(n).word.toLowerCase()}`}
              />
            ))}
          </span>
        ),
    },
    {
      id: 'recoverable',
      head: 'Latest restore point',
      sort: (c) => parse(c.recoverability.to),
      cell: (c) => <RecoverableTo cluster={c} copies />,
    },
    {
      id: 'offsite',
      head: 'Off-site to',
      sort: (c) => parse(c.offsite?.to),
      cell: (c) => <OffsiteTo cluster={c} />,
    },
    {
      id: 'drill',
      head: 'Last restore test',
      sort: (c) => parse(c.recoverability.last_drill_at),
      cell: (c) => <LastDrill cluster={c} />,
    },
    {
      id: 'alerts',
      head: 'Alerts',
      number: true,
      sort: (c) => openAlertCount(c),
      cell: (c) => openAlertCount(c),
    },
  ];
}

const openAlertCount = (c: Cluster) => (c.alerts ?? []).filter((a) => a.state !== 'cleared').length;

/** Marks a staging copy. A protected copy is not deleted, so its expiry is left out. */
export function CopyNote({ cluster: c }: { cluster: Cluster }) {
  if (!c.copy_of) return null;
  return (
    <span className={classes.reason}>
      Staging copy
      {c.copy?.expires_at && !c.protected ? (
        <>
          , expires <Time at={c.copy.expires_at} />
        </>
      ) : null}
    </span>
  );
}

function Status({ cluster: c }: { cluster: Cluster }) {
  useNow(5000);
  const { link } = useConnection();
  const heard = heardAt(c);
  // While the event stream is live, the server reports nodes that go silent. Without the stream, "running" is stale after 30 seconds.
  const stale =
    link !== 'live' &&
    c.status === 'running' &&
    heard !== undefined &&
    serverNow() - heard > 30_000;
  return (
    <>
      <StatusBadge
        noun="cluster"
        status={c.status}
        stale={stale}
        observedAt={heard ? new Date(heard).toISOString() : undefined}
      />
      {c.status_reason ? (
        <Tooltip label={asSentence(c.status_reason, c.status_reason_actions)}>
          <span className={classes.reason}>
            {asSentence(c.status_reason, c.status_reason_actions)}
          </span>
        </Tooltip>
      ) : null}
    </>
  );
}

/** Shows the latest restore point. With `copies`, it also says how many copies are verified, unless all are. */
export function RecoverableTo({ cluster: c, copies }: { cluster: Cluster; copies?: boolean }) {
  useNow(60_000);
  const { tone, text } = recoverabilityOf(c, serverNow());
  const r = c.recoverability;
  if (!r.to && c.copy_of && tone !== 'bad') return <span>Not backed up</span>;
  if (!r.to)
    return (
      <span>
        {tone === 'bad' ? 'No good backup' : 'No backup yet'}{' '}
        {tone === 'bad' ? <Mark status="failed" text={text} /> : null}
      </span>
    );
  return (
    <span className={classes.name}>
      <Time at={r.to} />
      {copies && r.copies_verified < r.copies ? (
        <span>
          ({r.copies_verified} of {count(r.copies, 'copy', 'copies')} verified)
        </span>
      ) : null}
      {tone === 'bad' || tone === 'warn' || tone === 'unknown' ? (
        <Mark status={tone === 'bad' ? 'failed' : 'degraded'} text={text} />
      ) : null}
    </span>
  );
}

/** The restore point that survives the loss of this machine. */
export function OffsiteTo({ cluster: c }: { cluster: Cluster }) {
  if (!needsOffsite(c)) return <span>Not needed</span>;
  const to = c.offsite?.to;
  const warning = to
    ? isOffsiteBehind(c) && 'Off-site uploads are behind.'
    : asSentence(c.offsite?.sentence ?? 'No off-site restore point.');
  return (
    <span className={classes.name}>
      {to ? <Time at={to} /> : 'None'}
      {warning ? <Mark status="degraded" text={warning} /> : null}
    </span>
  );
}

/** A warning icon with `text` as its name. `status` is the cluster status whose icon it borrows. */
function Mark({ status, text }: { status: string; text: string }) {
  return <StatusIcon noun="cluster" status={status} name={text} />;
}

function LastDrill({ cluster: { attached, recoverability: r } }: { cluster: Cluster }) {
  if (attached) return <Unknown why="Restore tests are not available for attached clusters" />;
  if (!r.last_drill_at) return <span>never</span>;
  return (
    <span style={{ whiteSpace: 'nowrap' }}>
      <Time at={r.last_drill_at} as="age" />, took <Duration seconds={r.last_drill_seconds} />
    </span>
  );
}
