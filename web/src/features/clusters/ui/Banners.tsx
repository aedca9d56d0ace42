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
export function Banners({ project, cluster }: Props) {
  // The API finds a deleted cluster only by its ID.
  const deletedId = cluster.status === 'deleted' ? cluster.id : undefined;
  const { data: operations } = useQuery(clusterOperationsQuery(project, cluster.name, deletedId));
  const renderButton = (button: ProblemButton) => (
    <BannerButton key={button.label} project={project} cluster={cluster} button={button} />
  );
  const toBanner = (problem: Problem): Banner => ({
    key: problem.key,
    urgent: problem.tone === 'bad' || problem.tone === 'unknown',
    render: (more) => (
      <Sentence
        tone={problem.tone}
        banner
        action={
          problem.buttons.length > 0 || more ? (
            <Group gap="xs">
              {problem.buttons.map(renderButton)}
              {more}
            </Group>
          ) : undefined
        }
      >
        {problem.title ? <strong style={{ display: 'block' }}>{problem.title}</strong> : null}
        <span>
          {problem.title && problem.tone === 'warn' ? (
            <BriefMessage text={problem.text} actions={problem.actions} />
          ) : (
            <Message text={problem.text} actions={problem.actions} />
          )}{' '}
          <ManualLink path={problem.manualPath} />
        </span>
      </Sentence>
    ),
  });
  // Until the operations are loaded, a busy status is assumed to come from one of them.
  const banners = problemsOf(cluster, operations?.items.some(active) ?? true).map(toBanner);
  if (deletedId)
    banners.unshift({
      key: 'deleted',
      urgent: true,
      render: (more) => <Deleted project={project} cluster={cluster} more={more} />,
    });
  const renderAction = (operation: Operation) => {
    if (operation.kind === 'migrate' && operation.status === 'running')
      return renderButton({ label: 'Show migration', dialog: { what: 'migrate' }, needs: 'owner' });
    return awaitsRestart(operation)
      ? renderButton({ label: 'Restart…', dialog: { what: 'restart' }, needs: 'operator' })
      : null;
  };
  return (
    <>
      <ObjectBar
        project={project}
        cluster={cluster.name}
        id={deletedId}
        result={(operation) => resultOf(project, cluster.name, operation)}
        action={renderAction}
        others={banners}
      />
      {mayNeedRepair(
        cluster,
        operations?.items.some((operation) => operation.status === 'stuck') ?? false,
      ) ? (
        <NextSteps project={project} cluster={cluster} />
      ) : null}
    </>
  );
}

/** Loads and shows the remedies that the server proposes for the cluster. */
function NextSteps({ project, cluster }: Props) {
  const { data = [], error, isPending } = useQuery(clusterRemediesQuery(project, cluster.name));
  // The server probes the nodes, which takes seconds if they do not answer.
  if (isPending && cluster.status === 'unreachable')
    return <Sentence tone="idle">Checking the nodes for the next steps…</Sentence>;
  if (error && data.length === 0) return <ErrorCard error={error} things="the next steps" />;
  return (
    <Remedies
      project={project}
      cluster={cluster.name}
      remedies={onlyWaitsForOperation(data) ? [] : data.map(withoutStatus)}
    />
  );
}

function BannerButton({ project, cluster, button }: Props & { button: ProblemButton }) {
  const open = useDialog();
  if ('dialog' in button) {
    return (
      <ActButton
        needs={button.needs}
        size="compact-sm"
        variant="default"
        onClick={() => open(button.dialog)}
      >
        {button.label}
      </ActButton>
    );
  }
  return (
    <LinkButton
      size="compact-sm"
      to={`/p/${project}${button.page.startsWith('/') ? '' : `/clusters/${cluster.name}/`}${button.page}`}
      search={button.search}
    >
      {button.label}
    </LinkButton>
  );
}

const awaitsRestart = (operation: Operation) =>
  operation.kind === 'set_extension' &&
  operation.status === 'succeeded' &&
  (operation.output as { restart_needed?: boolean } | null)?.restart_needed === true;

/**
 * Returns the result text of a new extension that needs a restart, or of a restore in place. Other operations get `undefined`, and so the
 * default text.
 */
function resultOf(project: string, cluster: string, operation: Operation) {
  if (awaitsRestart(operation))
    return `${doneText(operation)} The change takes effect after a restart.`;
  const id = (operation.output as { restore?: string } | null)?.restore;
  if (
    !['restore_in_place', 'restore_delta'].includes(operation.kind) ||
    operation.status !== 'succeeded' ||
    !id
  )
    return undefined;
  return (
    <Suspense fallback={doneText(operation)}>
      <RestoreResult project={project} cluster={cluster} id={id} />
    </Suspense>
  );
}

/** The banner of a deleted cluster, with the button that restores it. `more` is the button that shows the other banners. */
function Deleted({ project, cluster, more }: Props & { more: ReactNode }) {
  const [isRestoring, setIsRestoring] = useState(false);
  const { data: backups } = useQuery(clusterBackupsQuery(project, cluster.id));
  const restoreBlocked = cluster.recoverability.to
    ? undefined
    : `No good backup of ${cluster.name} is left.`;
  if (cluster.attached) {
    return (
      <Sentence tone="idle" banner action={more}>
        {cluster.name} was deleted from Mainstay at <Time at={cluster.deleted_at} /> and is no
        longer backed up. To restore a backup, choose “Restore…” in the backup’s menu.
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
        {cluster.name} was deleted at <Time at={cluster.deleted_at} />.{' '}
        {cluster.deleted_until ? (
          <>
            You can restore it until <Time at={cluster.deleted_until} />.
          </>
        ) : null}
      </Sentence>
      {/* The dialog says how many backups are kept, so it gets them only if their list has no further page. */}
      {isRestoring ? (
        <UndeleteDialog
          project={project}
          cluster={cluster}
          backups={backups?.next === null ? backups.items.filter(isKept) : []}
          onClose={() => setIsRestoring(false)}
        />
      ) : null}
    </>
  );
}
