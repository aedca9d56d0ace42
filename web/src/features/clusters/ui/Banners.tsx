import { lazy, Suspense, useState, type ReactNode } from 'react';
import { Group } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, Operation } from '~/api/schema';
import { UndeleteDialog } from '~/features/bin';
import {
  clusterOperationsQuery,
  clusterRemediesQuery,
  doneText,
  ObjectBar,
  onlyWaitsForOperation,
  Remedies,
  type Banner,
} from '~/features/operations';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { LinkButton } from '~/shared/ui/LinkButton';
import { ManualLink } from '~/shared/ui/ManualLink';
import { BriefMessage, Message } from '~/shared/ui/Message';
import { active } from '~/shared/ui/OperationBar';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { isKept } from '../model';
import {
  mayNeedRepair,
  problemsOf,
  withoutStatus,
  type Problem,
  type ProblemButton,
} from '../problems';
import { clusterBackupsQuery } from '../queries';
import { useDialog } from './dialogContext';

const RestoreResult = lazy(async () => ({
  default: (await import('~/features/restores')).RestoreResult,
}));

interface Props {
  project: string;
  cluster: Cluster;
}

/**
 * The banners above a cluster's tabs, of which only the first is shown until the user expands them, and the next steps for an unhealthy
 * cluster.
 */
export function Banners({ project, cluster: c }: Props) {
  // The API finds a deleted cluster only by its ID.
  const id = c.status === 'deleted' ? c.id : undefined;
  const { data: operations } = useQuery(clusterOperationsQuery(project, c.name, id));
  const button = (b: ProblemButton) => (
    <BannerButton key={b.label} project={project} cluster={c} button={b} />
  );
  const banner = (p: Problem): Banner => ({
    key: p.key,
    urgent: p.tone === 'bad' || p.tone === 'unknown',
    render: (more) => (
      <Sentence
        tone={p.tone}
        banner
        action={
          p.buttons.length > 0 || more ? (
            <Group gap="xs">
              {p.buttons.map(button)}
              {more}
            </Group>
          ) : undefined
        }
      >
        {p.title ? <strong style={{ display: 'block' }}>{p.title}</strong> : null}
        <span>
          {p.title && p.tone === 'warn' ? (
            <BriefMessage text={p.text} actions={p.actions} />
          ) : (
            <Message text={p.text} actions={p.actions} />
          )}{' '}
          <ManualLink path={p.manualPath} />
        </span>
      </Sentence>
    ),
  });
  // Until the operations are loaded, a busy status is assumed to come from one of them.
  const others = problemsOf(c, operations?.items.some(active) ?? true).map(banner);
  if (id)
    others.unshift({
      key: 'deleted',
      urgent: true,
      render: (more) => <Deleted project={project} cluster={c} more={more} />,
    });
  const action = (o: Operation) => {
    if (o.kind === 'migrate' && o.status === 'running')
      return button({ label: 'Show migration', dialog: { what: 'migrate' }, needs: 'owner' });
    return awaitsRestart(o)
      ? button({ label: 'Restart…', dialog: { what: 'restart' }, needs: 'operator' })
      : null;
  };
  return (
    <>
      <ObjectBar
        project={project}
        cluster={c.name}
        id={id}
        result={(o) => resultOf(project, c.name, o)}
        action={action}
        others={others}
      />
      {mayNeedRepair(c, operations?.items.some((o) => o.status === 'stuck') ?? false) ? (
        <NextSteps project={project} cluster={c} />
      ) : null}
    </>
  );
}

/** Loads and shows the remedies that the server proposes for the cluster. */
function NextSteps({ project, cluster: c }: Props) {
  const { data = [], error, isPending } = useQuery(clusterRemediesQuery(project, c.name));
  // The server probes the nodes, which takes seconds if they do not answer.
  if (isPending && c.status === 'unreachable')
    return <Sentence tone="idle">Checking the nodes for the next steps…</Sentence>;
  if (error && data.length === 0) return <ErrorCard error={error} things="the next steps" />;
  return (
    <Remedies
      project={project}
      cluster={c.name}
      remedies={onlyWaitsForOperation(data) ? [] : data.map(withoutStatus)}
    />
  );
}

function BannerButton({ project, cluster, button: r }: Props & { button: ProblemButton }) {
  const open = useDialog();
  if ('dialog' in r) {
    return (
      <ActButton needs={r.needs} size="compact-sm" variant="default" onClick={() => open(r.dialog)}>
        {r.label}
      </ActButton>
    );
  }
  return (
    <LinkButton
      size="compact-sm"
      to={`/p/${project}${r.page.startsWith('/') ? '' : `/clusters/${cluster.name}/`}${r.page}`}
      search={r.search}
    >
      {r.label}
    </LinkButton>
  );
}

const awaitsRestart = (o: Operation) =>
  o.kind === 'set_extension' &&
  o.status === 'succeeded' &&
  (o.output as { restart_needed?: boolean } | null)?.restart_needed === true;

/**
 * Returns the result text of a new extension that needs a restart, or of a restore in place. Other operations get `undefined`, and so the
 * default text.
 */
function resultOf(project: string, cluster: string, o: Operation) {
  if (awaitsRestart(o)) return `${doneText(o)} The change takes effect after a restart.`;
  const id = (o.output as { restore?: string } | null)?.restore;
  if (!['restore_in_place', 'restore_delta'].includes(o.kind) || o.status !== 'succeeded' || !id)
    return undefined;
  return (
    <Suspense fallback={doneText(o)}>
      <RestoreResult project={project} cluster={cluster} id={id} />
    </Suspense>
  );
}

/** The banner of a deleted cluster, with the button that restores it. `more` is the button that shows the other banners. */
function Deleted({ project, cluster: c, more }: Props & { more: ReactNode }) {
  const [isRestoring, setIsRestoring] = useState(false);
  const { data: backups } = useQuery(clusterBackupsQuery(project, c.id));
  const restoreBlocked = c.recoverability.to ? undefined : `No good backup of ${c.name} is left.`;
  if (c.attached) {
    return (
      <Sentence tone="idle" banner action={more}>
        {c.name} was deleted from Mainstay at <Time at={c.deleted_at} /> and is no longer backed up.
        To restore a backup, choose “Restore…” in the backup’s menu.
      </Sentence>
    );
  }
  return (
    <>
      <Sentence
        tone="idle"
        banner
        action={
          <Group gap="xs">
            <ActButton
              needs="owner"
              size="compact-md"
              blocked={restoreBlocked}
              onClick={() => setIsRestoring(true)}
            >
              Restore cluster
            </ActButton>
            {more}
          </Group>
        }
      >
        {c.name} was deleted at <Time at={c.deleted_at} />.{' '}
        {c.deleted_until ? (
          <>
            You can restore it until <Time at={c.deleted_until} />.
          </>
        ) : null}
      </Sentence>
      {isRestoring ? (
        <UndeleteDialog
          project={project}
          cluster={c}
          backups={backups?.next === null ? backups.items.filter(isKept) : []}
          onClose={() => setIsRestoring(false)}
        />
      ) : null}
    </>
  );
}
