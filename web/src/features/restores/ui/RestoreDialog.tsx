import { useMemo, useState } from 'react';
import { Button, Modal, Stack, Text } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Backup, Cluster, PointInTime } from '~/api/schema';
import { backupsOfQuery, lacksBackup, restorable, useOlderBackups } from '~/features/backups';
import { ChangeMarks, changeQuery, useHasChanges, useNotableChanges } from '~/features/changes';
import { canShard, clustersQuery, useEngine } from '~/features/clusters';
import { serverNow } from '~/shared/lib/now';
import { useMay } from '~/shared/lib/role';
import { isSent } from '~/shared/lib/sent';
import { useSettled } from '~/shared/lib/settled';
import { MAX_SHARDS } from '~/shared/lib/shards';
import { parse } from '~/shared/lib/time';
import { CountSelect } from '~/shared/ui/CountSelect';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { Sentence } from '~/shared/ui/Sentence';
import type { RestoreSearch } from '~/search';
import { useDraft } from '~/shared/lib/draft';
import { errorAt } from '~/shared/ui/FieldError';
import {
  freeName,
  isDown,
  nameFault,
  newestGood,
  requestOf,
  withNewestMoment,
  type Cause,
  type Method,
} from '../model';
import { momentFault, windowOf, written } from '../moment';
import { momentsQuery, restorePlanQuery, useRestore } from '../queries';
import { DeltaChoice } from './DeltaChoice';
import { RestoreConfirm } from './RestoreConfirm';
import { RestorePlanPart } from './RestorePlanPart';
import { RestoreTables } from './RestoreTables';
import { RestoreWhen } from './RestoreWhen';
import { RestoreWhere } from './RestoreWhere';
import { MistakeAdvice, WhatHappened } from './WhatHappened';
import classes from './Restores.module.css';

interface Props {
  project: string;
  cluster: Cluster;
  /** The choices that are kept in the URL, so that the dialog can be shared as a link. */
  asked: RestoreSearch;
  onChange: (asked: RestoreSearch) => void;
  onClose: () => void;
}

/**
 * The dialog that restores a cluster: the user chooses a backup or a time and a target, and confirms the server's plan. This component
 * loads the data for the form.
 */
export function RestoreDialog({ project, cluster, ...rest }: Props) {
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  const query = useInfiniteQuery(backupsOfQuery(project, cluster.name));
  const backups = useOlderBackups(query, (loaded) => lacksBackup(loaded, rest.asked.restore));
  const clusters = useQuery(clustersQuery(project));
  const moments =
    useQuery(momentsQuery(project, cluster.name)).data ?? cluster.point_in_time ?? undefined;
  // For a cluster that is down, the newest time and the cluster itself are preselected. That ends with the user's first choice, because the
  // URL looks the same for "newest backup into a new cluster" as for no choice.
  const [isPreselected, setPreselected] = useState(() => isDown(cluster));
  const asked = isPreselected
    ? withNewestMoment(rest.asked, windowOf(moments), backups, cluster.recoverability.backup)
    : rest.asked;
  const change = (next: RestoreSearch) => {
    setPreselected(false);
    rest.onChange(next);
  };
  return (
    <Modal
      opened
      onClose={rest.onClose}
      title={`Restore ${cluster.name}`}
      size={1240}
      centered={false}
      fullScreen={small}
      closeOnClickOutside={false}
      closeButtonProps={{ 'aria-label': 'Close' }}
      data-modal-content
    >
      <Loaded query={query} things="the backups">
        {() => (
          <Loaded query={clusters} things="the clusters">
            {({ items }) => (
              <RestoreForm
                asked={asked}
                onChange={change}
                onClose={rest.onClose}
                project={project}
                cluster={cluster}
                backups={backups}
                hasMore={query.hasNextPage}
                clusters={items}
                moments={moments}
              />
            )}
          </Loaded>
        )}
      </Loaded>
    </Modal>
  );
}

/** The form of the dialog. It asks the server for a new plan whenever the choices change. */
function RestoreForm({
  project,
  cluster,
  asked,
  onChange,
  onClose,
  backups,
  hasMore,
  clusters,
  moments,
}: Props & {
  backups: readonly Backup[];
  hasMore: boolean;
  clusters: readonly Cluster[];
  moments?: PointInTime;
}) {
  const admin = useMay('admin');
  const where = (admin ? asked.to : undefined) ?? 'new';
  const taken = clusters.map((c) => c.name);
  const [name, setName] = useDraft('restore-name', () => freeName(cluster.name, taken));
  const [shards, setShards] = useDraft<number | undefined>('restore-shards', undefined);
  const engine = useEngine(project, cluster);
  const [other, setOther] = useDraft('restore-other', '');
  const [method, setMethod] = useState<Method>('beside');
  const [storage, setStorage] = useDraft<string | undefined>('restore-storage', undefined);
  const run = useRestore(project);
  const hasRestorable = backups.some(restorable);
  const window = windowOf(moments);
  const notable = useNotableChanges(project, cluster);
  const beforeQuery = useQuery({
    ...changeQuery(project, asked.before ?? ''),
    enabled: asked.before !== undefined,
    placeholderData: notable.changes.find((change) => change.id === asked.before),
  });
  const before = beforeQuery.data?.cluster === cluster.name ? beforeQuery.data : undefined;
  const at = before ? parse(before.at) : window ? parse(asked.at) : undefined;
  // If the dialog opens with a change, it does not ask what happened.
  const [asksCause] = useState(asked.before === undefined);
  const [cause, setCause] = useState<Cause>();
  const hasChanges = useHasChanges(project, cluster) && Boolean(cluster.point_in_time);
  const chosen =
    asked.restore === 'newest'
      ? newestGood(backups, cluster.recoverability.backup)
      : backups.find((b) => b.id === asked.restore);
  // Once the restore is sent, its own new cluster may be in the list. The name must not count as taken then, and planning stops too.
  const fault = where === 'new' ? nameFault(name, isSent(run) ? [] : taken, project) : undefined;
  // A chosen change or time replaces the backup. An invalid one gives neither, and so no request. The time before a change is passed on
  // as text, because a `Date` would lose its microseconds.
  const source = asked.before
    ? { until: before?.before }
    : window && at !== undefined
      ? momentFault(window, at, serverNow())
        ? {}
        : { until: written(at) }
      : { backup: chosen, storage };
  const request =
    where === 'tables'
      ? undefined
      : requestOf({ ...source, where, name, shards, other, method, cluster: cluster.name }, fault);
  const { settled, current } = useSettled(request);
  const plan = useQuery({
    ...restorePlanQuery(project, settled),
    ...(isSent(run) && { enabled: false }),
  });
  // Each plan gets its own idempotency key, so that sending the same plan twice starts one restore.
  const hash = plan.data?.hash;
  const key = useMemo(() => (hash ? newIdempotencyKey() : ''), [hash]);
  if (!hasRestorable) {
    return (
      <EmptyState
        action={
          <Button variant="default" onClick={onClose}>
            View backups
          </Button>
        }
      >
        {hasMore
          ? `None of the latest ${backups.length} backups of ${cluster.name} is complete. Older backups are not loaded yet.`
          : `Nothing to restore: no backup of ${cluster.name} is complete.`}
      </EmptyState>
    );
  }
  const answer = (next: Cause) => {
    setCause(next);
    if (next !== 'loss') return onChange({ ...asked, to: undefined });
    const newest = withNewestMoment(
      { ...asked, to: undefined },
      window,
      backups,
      cluster.recoverability.backup,
    );
    return onChange({ ...newest, to: 'this' });
  };
  const question = asksCause ? (
    <WhatHappened project={project} cluster={cluster} cause={cause} onChange={answer} />
  ) : null;
  if (cause === 'mistake' && hasChanges) {
    return (
      <Stack gap="md">
        {question}
        <MistakeAdvice project={project} cluster={cluster} onClose={onClose} />
      </Stack>
    );
  }
  if (asked.before && !before) {
    return (
      <Loaded query={beforeQuery} things="the change">
        {(change) => (
          <EmptyState>This is a change of another cluster, {change.cluster}.</EmptyState>
        )}
      </Loaded>
    );
  }
  const target = where === 'new' ? undefined : where === 'this' ? cluster.name : other;
  const currentPlan = request && current ? plan.data : undefined;
  const waiting = request !== undefined && (!current || plan.isFetching);
  const restore = () => {
    if (!plan.data || !settled) return;
    const body = target ? { ...settled, confirm: target } : settled;
    // 412 means that the plan has changed. The new plan is loaded, and the user confirms again.
    run.mutate(
      { key, hash: plan.data.hash, body },
      { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && plan.refetch()) },
    );
  };
  return (
    <Stack gap="md">
      {question}
      {cause === 'mistake' ? (
        <Sentence tone="idle" banner>
          No changes of {cluster.name} are known, so the mistake cannot be undone alone. To keep the
          later writes, restore the data from before the mistake to a new cluster, and copy back
          what you need.
        </Sentence>
      ) : null}
      <div className={classes.columns}>
        <Stack gap="md">
          <RestoreWhen
            backups={backups}
            chosen={chosen}
            window={window}
            at={at}
            before={before}
            changeMarks={(line) => (
              <ChangeMarks
                {...notable}
                line={line}
                chosen={before?.id}
                onChoose={({ id }) => onChange({ ...asked, at: undefined, before: id })}
              />
            )}
            onBackup={(b) => {
              setStorage(undefined);
              onChange({
                ...asked,
                restore: b?.id ?? asked.restore,
                at: undefined,
                before: undefined,
              });
            }}
            onMoment={(next) => onChange({ ...asked, at: written(next), before: undefined })}
            storage={storage}
            setStorage={setStorage}
          />
          <section aria-label="Where">
            <h3 className={classes.legend}>
              <span className={classes.number}>2</span>Where
            </h3>
            <RestoreWhere
              cluster={cluster}
              clusters={clusters}
              where={where}
              setWhere={(to) => onChange({ ...asked, to: to === 'new' ? undefined : to })}
              name={name}
              setName={setName}
              other={other}
              setOther={setOther}
              fault={fault ?? errorAt(run.error ?? plan.error, 'new', 'name')}
            >
              {canShard(engine) ? (
                <CountSelect
                  label="Shards"
                  description={`Shards in the backup: ${chosen?.shards ?? 'none'}.`}
                  min={0}
                  max={MAX_SHARDS}
                  value={shards ?? chosen?.shards ?? 0}
                  onChange={setShards}
                />
              ) : null}
            </RestoreWhere>
            {target ? <DeltaChoice method={method} onChange={setMethod} /> : null}
            {admin ? null : (
              <Text size="sm" c="dimmed" mt="sm">
                Restoring into an existing cluster requires the admin role.
              </Text>
            )}
          </section>
        </Stack>
        {where === 'tables' ? null : (
          <RestorePlanPart
            plan={currentPlan}
            backup={backups.find((b) => b.id === currentPlan?.backup)}
            error={request ? plan.error : undefined}
            waiting={waiting}
          />
        )}
      </div>
      {where === 'tables' ? (
        <RestoreTables
          project={project}
          cluster={cluster}
          backup={source.backup?.id}
          until={source.until}
          onClose={onClose}
        />
      ) : (
        <RestoreConfirm
          key={`${where} ${target} ${method}`}
          planned={currentPlan !== undefined && !waiting}
          target={target}
          where={where}
          sent={run}
          onClose={onClose}
          onRestore={restore}
        />
      )}
    </Stack>
  );
}
