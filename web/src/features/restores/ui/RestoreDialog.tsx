import { useMemo, useState } from 'react';
import { Button, Modal, Stack, Text } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { newKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Backup, Cluster, PointInTime } from '~/api/schema';
import { backupsOfQuery, lacksBackup, restorable, useOlderBackups } from '~/features/backups';
import { canShard, clustersQuery, useEngine } from '~/features/clusters';
import { serverNow } from '~/shared/lib/now';
import { useMay } from '~/shared/lib/role';
import { useSettled } from '~/shared/lib/settled';
import { MAX_SHARDS } from '~/shared/lib/shards';
import { parse } from '~/shared/lib/time';
import { CountSelect } from '~/shared/ui/CountSelect';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import type { RestoreSearch } from '~/search';
import { freeName, isDown, nameFault, newestGood, requestOf, withNewestMoment, type Method } from '../model';
import { momentFault, windowOf, written } from '../moment';
import { momentsQuery, restorePlanQuery, useRestore } from '../queries';
import { DeltaChoice } from './DeltaChoice';
import { RestoreConfirm } from './RestoreConfirm';
import { RestorePlanPart } from './RestorePlanPart';
import { RestoreTables } from './RestoreTables';
import { RestoreWhen } from './RestoreWhen';
import { RestoreWhere } from './RestoreWhere';
import classes from './Restores.module.css';

interface Props {
  project: string;
  cluster: Cluster;
  /** What the address says of the dialog: all of it can be sent to somebody. */
  asked: RestoreSearch;
  onChange: (asked: RestoreSearch) => void;
  onClose: () => void;
}

/** When, where, and what comes of it. A wide window has the plan beside the choices. */
export function RestoreDialog({ project, cluster, ...rest }: Props) {
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  const query = useInfiniteQuery(backupsOfQuery(project, cluster.name));
  const backups = useOlderBackups(query, (loaded) => lacksBackup(loaded, rest.asked.restore));
  const clusters = useQuery(clustersQuery(project));
  const moments = useQuery(momentsQuery(project, cluster.name)).data ?? cluster.point_in_time ?? undefined;
  // The preselection ends with the first choice, because the address does not record the choice of a backup and a new cluster.
  const [isPreselected, setPreselected] = useState(() => isDown(cluster));
  const asked = isPreselected ? withNewestMoment(rest.asked, windowOf(moments), backups) : rest.asked;
  const change = (next: RestoreSearch) => {
    setPreselected(false);
    rest.onChange(next);
  };
  return (
    <Modal opened onClose={rest.onClose} title={`Restore ${cluster.name}`} size={1240} centered={false} fullScreen={small} closeOnClickOutside={false} closeButtonProps={{ 'aria-label': 'Close' }} data-modal-content>
      <Loaded query={query} things="the backups">
        {() => (
          <Loaded query={clusters} things="the clusters">
            {({ items }) => <Inside asked={asked} onChange={change} onClose={rest.onClose} project={project} cluster={cluster} backups={backups} hasMore={query.hasNextPage} clusters={items} moments={moments} />}
          </Loaded>
        )}
      </Loaded>
    </Modal>
  );
}

function Inside({ project, cluster, asked, onChange, onClose, backups, hasMore, clusters, moments }: Props & { backups: readonly Backup[]; hasMore: boolean; clusters: readonly Cluster[]; moments?: PointInTime }) {
  const admin = useMay('admin');
  const where = (admin ? asked.to : undefined) ?? 'new';
  const taken = clusters.map((c) => c.name);
  const [name, setName] = useState(() => freeName(cluster.name, taken));
  const [shards, setShards] = useState<number>();
  const engine = useEngine(project, cluster);
  const [other, setOther] = useState('');
  const [method, setMethod] = useState<Method>('beside');
  const [storage, setStorage] = useState<string>();
  const run = useRestore(project);
  const able = backups.some(restorable);
  const window = windowOf(moments);
  const at = window ? parse(asked.at) : undefined;
  const chosen = asked.restore === 'newest' ? newestGood(backups) : backups.find((b) => b.id === asked.restore);
  const fault = where === 'new' ? nameFault(name, taken, project) : undefined;
  const when = window && at !== undefined ? (momentFault(window, at, serverNow()) ? {} : { until: written(at) }) : { backup: chosen, storage };
  const wish = where === 'tables' ? undefined : requestOf({ ...when, where, name, shards, other, method, cluster: cluster.name }, fault);
  const { settled, current } = useSettled(wish);
  const plan = useQuery(restorePlanQuery(project, settled));
  // Another plan is another order; the same one sent twice is one.
  const hash = plan.data?.hash;
  const key = useMemo(() => (hash ? newKey() : ''), [hash]);
  if (!able) {
    return (
      <EmptyState action={<Button variant="default" onClick={onClose}>View backups</Button>}>
        {hasMore ? `None of the latest ${backups.length} backups of ${cluster.name} is complete. Older backups are not loaded yet.` : `Nothing to restore: no backup of ${cluster.name} is complete.`}
      </EmptyState>
    );
  }
  const target = where === 'new' ? undefined : where === 'this' ? cluster.name : other;
  const shown = wish && current ? plan.data : undefined;
  const waiting = wish !== undefined && (!current || plan.isFetching);
  const restore = () => {
    if (!plan.data || !settled) return;
    const body = target ? { ...settled, confirm: target } : settled;
    // 412: what was read is no longer what would happen; the new plan is shown, to be read and confirmed.
    run.mutate({ key, hash: plan.data.hash, body }, { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && plan.refetch()) });
  };
  return (
    <Stack gap="md">
      <div className={classes.columns}>
        <Stack gap="md">
          <RestoreWhen
            backups={backups}
            chosen={chosen}
            window={window}
            at={at}
            onBackup={(b) => {
              setStorage(undefined);
              onChange({ ...asked, restore: b?.id ?? asked.restore, at: undefined });
            }}
            onMoment={(next) => onChange({ ...asked, at: written(next) })}
            storage={storage}
            setStorage={setStorage}
          />
          <section aria-label="Where">
            <h3 className={classes.legend}>
              <span className={classes.number}>2</span>Where
            </h3>
            <RestoreWhere cluster={cluster} clusters={clusters} where={where} setWhere={(to) => onChange({ ...asked, to: to === 'new' ? undefined : to })} name={name} setName={setName} other={other} setOther={setOther} fault={fault}>
              {canShard(engine) ? <CountSelect label="Shards" description={`Shards in the backup: ${chosen?.shards ?? 'none'}.`} min={0} max={MAX_SHARDS} value={shards ?? chosen?.shards ?? 0} onChange={setShards} /> : null}
            </RestoreWhere>
            {target ? <DeltaChoice method={method} onChange={setMethod} /> : null}
            {admin ? null : (
              <Text size="sm" c="dimmed" mt="sm">
                Restoring into an existing cluster requires the admin role.
              </Text>
            )}
          </section>
        </Stack>
        {where === 'tables' ? null : <RestorePlanPart plan={shown} backup={backups.find((b) => b.id === shown?.backup)} error={wish ? plan.error : undefined} waiting={waiting} />}
      </div>
      {where === 'tables' ? (
        <RestoreTables project={project} cluster={cluster} backup={when.backup?.id} until={when.until} onClose={onClose} />
      ) : (
        <RestoreConfirm key={`${where} ${target} ${method}`} planned={shown !== undefined && !waiting} target={target} where={where} sent={run} onClose={onClose} onRestore={restore} />
      )}
    </Stack>
  );
}
