import { useState } from 'react';
import { Button, Stack } from '@mantine/core';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { Link, useParams } from '@tanstack/react-router';
import type { Alert } from '~/api/schema';
import { clusterRemediesQuery, Remedies } from '~/features/operations';
import { actorName } from '~/shared/lib/actor';
import { alertKind } from '~/shared/lib/alertKind';
import { asSentence } from '~/shared/lib/messages';
import { OUTAGES, REPAIRABLE } from '~/shared/lib/outages';
import { useTitle } from '~/shared/lib/title';
import { ActError } from '~/shared/ui/ErrorCard';
import { ListView } from '~/shared/ui/ListView';
import { Loaded } from '~/shared/ui/Loaded';
import { ManualLink } from '~/shared/ui/ManualLink';
import { BriefMessage, Message } from '~/shared/ui/Message';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Badge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import type { Field } from '~/shared/ui/table';
import { alertLook, byUrgency } from '../model';
import { alertsQuery, resolvedAlertsQuery, useAcknowledge } from '../queries';
import { Notifiers } from './Notifiers';
import { ThresholdsDialog } from './ThresholdsDialog';
import classes from './Alerts.module.css';

const fields: Field<Alert>[] = [
  { id: 'raised', head: 'Raised', sort: (a) => Date.parse(a.raised_at) },
  { id: 'kind', head: 'Kind', text: (a) => alertKind(a.kind) },
  { id: 'object', head: 'Object', text: (a) => a.cluster ?? a.object_name },
  { id: 'message', head: 'Message', text: (a) => asSentence(a.sentence, a.actions) },
];

/** The project's active alerts, its resolved ones on request, and its notification channels. */
export function AlertsPage() {
  const { project } = useParams({ from: '/shell/p/$project/alerts' });
  useTitle('Alerts', project);
  const query = useQuery(alertsQuery(project));
  const [showsResolved, setShowsResolved] = useState(false);
  const [editsThresholds, setEditsThresholds] = useState(false);
  return (
    <>
      <PageHead title="Alerts">
        <ActButton needs="admin" variant="default" onClick={() => setEditsThresholds(true)}>
          Thresholds…
        </ActButton>
      </PageHead>
      {editsThresholds ? (
        <ThresholdsDialog project={project} onClose={() => setEditsThresholds(false)} />
      ) : null}
      <Stack gap="md">
        <Loaded query={query} things="the alerts">
          {({ items }) => {
            const open = byUrgency(items.filter((a) => a.state !== 'cleared'));
            return open.length === 0 ? (
              <Sentence tone="good" large>
                No active alerts.
              </Sentence>
            ) : (
              <List project={project} alerts={open} label="Active alerts" />
            );
          }}
        </Loaded>
        {showsResolved ? (
          <Cleared project={project} />
        ) : (
          <Button
            variant="default"
            onClick={() => setShowsResolved(true)}
            style={{ alignSelf: 'flex-start' }}
          >
            Show resolved
          </Button>
        )}
        <Notifiers project={project} />
      </Stack>
    </>
  );
}

function Cleared({ project }: { project: string }) {
  const query = useInfiniteQuery(resolvedAlertsQuery(project));
  return (
    <section aria-label="Resolved alerts">
      <h2 className={classes.section}>Resolved</h2>
      <Loaded query={query} things="the resolved alerts">
        {({ pages }) => {
          const alerts = pages.flatMap((page) => page.items);
          return alerts.length === 0 ? (
            <Sentence tone="idle">No resolved alerts.</Sentence>
          ) : (
            <List
              project={project}
              alerts={alerts}
              partial={query.hasNextPage}
              label="Resolved alerts"
            />
          );
        }}
      </Loaded>
      {query.hasNextPage ? (
        <Button
          variant="default"
          mt="sm"
          loading={query.isFetchingNextPage}
          onClick={() => void query.fetchNextPage()}
        >
          Load more
        </Button>
      ) : null}
    </section>
  );
}

function List({
  project,
  alerts,
  partial,
  label,
}: {
  project: string;
  alerts: readonly Alert[];
  partial?: boolean;
  label: string;
}) {
  return (
    <ListView rows={alerts} fields={fields} partial={partial}>
      {(shown) => (
        <ul className={classes.list} aria-label={label}>
          {shown.map((a) => (
            <Row key={a.id} project={project} alert={a} />
          ))}
        </ul>
      )}
    </ListView>
  );
}

/** Names the object that an alert is about, with a link to its page if there is one. */
function About({ project, alert: a }: { project: string; alert: Alert }) {
  if (a.cluster) {
    return (
      <Link to="/p/$project/clusters/$cluster" params={{ project, cluster: a.cluster }}>
        {a.cluster}
      </Link>
    );
  }
  if (a.kind === 'rehearsal_failed') {
    return (
      <Link to="/p/$project/recovery" params={{ project }} hash="rehearsals">
        View rehearsals
      </Link>
    );
  }
  if (a.object_kind === 'control_plane') {
    return (
      <Link to="/p/$project/recovery" params={{ project }}>
        {a.object_name}
      </Link>
    );
  }
  if (['storage', 'host', 'coordination', 'provider'].includes(a.object_kind)) {
    return (
      <Link
        to={a.object_kind === 'storage' ? '/p/$project/storages' : '/p/$project/hosts'}
        params={{ project }}
      >
        {a.object_name}
      </Link>
    );
  }
  return <>{a.object_name}</>;
}

/** Shows how to repair the cluster. It is rendered only on request, because the server probes the cluster to answer. */
function NextSteps({ project, cluster }: { project: string; cluster: string }) {
  const query = useQuery(clusterRemediesQuery(project, cluster));
  return (
    <div className={classes.steps}>
      <Loaded query={query} things="the next steps">
        {(remedies) =>
          remedies.length === 0 ? (
            <Sentence tone="idle">Mainstay has no next step for this cluster.</Sentence>
          ) : (
            <Remedies project={project} cluster={cluster} remedies={remedies} />
          )
        }
      </Loaded>
    </div>
  );
}

function Row({ project, alert: a }: { project: string; alert: Alert }) {
  const acknowledge = useAcknowledge(project);
  const [expanded, setExpanded] = useState(false);
  const clusterToRepair =
    a.state !== 'cleared' && REPAIRABLE.includes(a.kind) ? a.cluster : undefined;
  // The later sentences about an outage say what was lost, which nobody should have to ask for.
  const Text = OUTAGES.includes(a.kind) ? Message : BriefMessage;
  return (
    <li className={classes.row}>
      <span className={classes.badge}>
        <Badge look={alertLook(a)} />
      </span>
      <div className={classes.text}>
        <h2 className={classes.title}>{alertKind(a.kind)}</h2>
        <Text text={a.sentence} actions={a.actions} cluster={a.cluster} />
        <span className={classes.detail}>
          <About project={project} alert={a} /> · since <Time at={a.raised_at} />
          {a.cleared_at ? (
            <>
              {' '}
              until <Time at={a.cleared_at} />
            </>
          ) : null}
          {a.acknowledged_at && a.state !== 'cleared' ? (
            <>
              {' '}
              · seen by {actorName(a.acknowledged_by ?? '')} <Time at={a.acknowledged_at} />
            </>
          ) : null}
          {a.manual_path ? ' · ' : null}
          <ManualLink path={a.manual_path} />
        </span>
        <ActError error={acknowledge.error} />
      </div>
      {clusterToRepair ? (
        <Button
          variant="default"
          size="compact-sm"
          aria-expanded={expanded}
          onClick={() => setExpanded(!expanded)}
        >
          Next steps
        </Button>
      ) : null}
      {a.state === 'cleared' || a.acknowledged_at ? null : (
        <ActButton
          needs="operator"
          variant="default"
          size="compact-sm"
          loading={acknowledge.isPending}
          onClick={() => acknowledge.mutate(a.id)}
          aria-label={`Mark as seen: ${asSentence(a.sentence, a.actions)}`}
        >
          Mark as seen
        </ActButton>
      )}
      {clusterToRepair && expanded ? (
        <NextSteps project={project} cluster={clusterToRepair} />
      ) : null}
    </li>
  );
}
