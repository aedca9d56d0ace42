import { useState } from 'react';
import { Radio, Select, Stack, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { timeZone } from '~/features/maintenance';
import { useDefaults } from '~/features/defaults';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { rebuildOf, versionsOf, versionText } from '../catalogue';
import {
  enginesQuery,
  undoUpgradePlanQuery,
  upgradePlanQuery,
  useUndoUpgrade,
  useUpgrade,
} from '../queries';
import { UpdateEngines } from './UpdateEngines';
import { useEngineTitle } from './useEngine';

interface Props {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}

type When = 'now' | 'window' | 'rehearse';

const actions: Record<When, string> = {
  now: 'Upgrade cluster',
  window: 'Rehearse and schedule upgrade',
  rehearse: 'Rehearse upgrade',
};

/** Upgrades a cluster to a newer version: at once, in a maintenance window, or only as a rehearsal. */
export function UpgradeDialog({ project, cluster, onClose }: Props) {
  const engineTitle = useEngineTitle();
  const { data: engines } = useQuery(enginesQuery(project));
  const engine = engines?.items.find((e) => e.name === cluster.engine);
  // A rebuild is the cluster's own version with newer libraries.
  const rebuild = rebuildOf(engine, cluster.version, cluster.build);
  const versions = (engine ? versionsOf(engine) : []).flatMap((version) =>
    version === cluster.version ? (rebuild ?? []) : version,
  );
  const label = (value: string) =>
    value === rebuild
      ? `${cluster.version} with newer libraries`
      : engine
        ? versionText(engine, value)
        : value;
  const choices = versions.map((value) => ({ value, label: label(value) }));
  const [chosen, setChosen] = useDraft<string | null>(
    `upgrade-${cluster.name}-${cluster.version}-to`,
    null,
  );
  const [when, setWhen] = useDraft<When>(`upgrade-${cluster.name}-when`, 'now');
  const defaults = useDefaults();
  const [windowText, setWindowText] = useDraft(
    `upgrade-${cluster.name}-window-text`,
    defaults.maintenance_window,
  );
  // The dry run says whether the cluster can be upgraded to the chosen version.
  const to = versions.find((version) => version === chosen);
  const { data, error, isLoading, refetch } = useQuery(
    upgradePlanQuery(project, cluster.name, to, when === 'rehearse'),
  );
  const act = useUpgrade(project, cluster.name);
  const [key] = useState(newIdempotencyKey);
  // A minor upgrade only restarts the nodes, so it has no rehearsal and no maintenance window.
  const minor = data?.plan.kind === 'update_cluster';
  // The user need not type the cluster's name for a minor upgrade without warnings.
  const isHarmless = minor && data?.plan.warnings.length === 0;
  const noOtherVersion =
    engines && versions.length === 0
      ? `No other version of ${engineTitle(cluster.engine)} is installed on the host that runs Mainstay.`
      : undefined;
  const noChoice = to === undefined ? (noOtherVersion ?? 'Choose a version.') : undefined;
  const request = {
    to,
    rehearse_only: when === 'rehearse',
    ...(when === 'window' && !minor ? { window: windowText, time_zone: timeZone() } : {}),
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Upgrade ${cluster.name}`}
      action={minor ? 'Restart with new version' : actions[when]}
      typed={when === 'rehearse' || isHarmless ? undefined : cluster.name}
      busy={act.isPending}
      error={act.error}
      blocked={
        noChoice ?? (error ? error.message : data ? undefined : 'Checking what will change…')
      }
      onConfirm={() =>
        act.mutate(
          { ...request, key, tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      {noOtherVersion ? (
        <Sentence tone="idle">{noOtherVersion} Install a newer one first.</Sentence>
      ) : null}
      {versions.length === 0 ? null : (
        <Select
          label="New version"
          data={choices}
          description={`The cluster has version ${cluster.version}.`}
          placeholder="Choose a version"
          value={to ?? null}
          onChange={setChosen}
          allowDeselect={false}
        />
      )}
      {cluster.build && engine?.builds?.length ? <UpdateEngines engine={cluster.engine} /> : null}
      {minor || noChoice ? null : (
        <Radio.Group
          label="When"
          description="A rehearsal first tries the upgrade with the newest backup."
          value={when}
          onChange={(next) => setWhen(next as When)}
        >
          <Stack gap="xs" mt={4}>
            <Radio value="now" label="Right after the rehearsal" />
            <Radio value="window" label="In a maintenance window" />
            <Radio value="rehearse" label="Only rehearse; the cluster is not changed" />
          </Stack>
        </Radio.Group>
      )}
      {when === 'window' && !minor ? (
        <TextInput
          label="Maintenance window"
          description={`Days and times in ${timeZone()}, such as sun 03:00-05:00`}
          value={windowText}
          error={errorAt(act.error, 'window')}
          onChange={(event) => setWindowText(event.currentTarget.value)}
        />
      ) : null}
      {isLoading ? <Waiting /> : data ? <PlanText plan={data.plan} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}

/**
 * Returns a cluster to its old version. After a major upgrade it gets the data from the time of the upgrade; after an upgrade that is not
 * finalized it keeps all data.
 */
export function UndoUpgradeDialog({ project, cluster, onClose }: Props) {
  const { data, error, isPending, refetch } = useQuery(undoUpgradePlanQuery(project, cluster.name));
  const act = useUndoUpgrade(project, cluster.name);
  const [key] = useState(newIdempotencyKey);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Undo the upgrade of ${cluster.name}`}
      action="Undo upgrade"
      typed={cluster.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(
          { key, tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      {isPending ? <Waiting /> : data ? <PlanText plan={data.plan} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}
