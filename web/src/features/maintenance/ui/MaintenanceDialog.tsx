import { useState } from 'react';
import { Radio, Stack, Text, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { planText } from '~/features/clusters/create';
import { useDefaults } from '~/features/defaults';
import { useDraft } from '~/shared/lib/draft';
import { useSettled } from '~/shared/lib/settled';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { NO_SIZE, sizeOf } from '../model';
import { maintenancePlanQuery, timeZone, useMaintenance, type Wanted } from '../queries';
import { SizeFields } from './SizeFields';

/** A resize or restart, now or in a maintenance window. */
export function MaintenanceDialog({
  project,
  cluster,
  verb,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  verb: 'resize' | 'restart';
  onClose: () => void;
}) {
  const [choice, setChoice] = useDraft(`${verb}-${cluster.name}-choice`, NO_SIZE);
  const [inWindow, setInWindow] = useDraft(`${verb}-${cluster.name}-in-window`, false);
  const defaults = useDefaults();
  const [windowText, setWindowText] = useDraft(
    `${verb}-${cluster.name}-window-text`,
    defaults.maintenance_window,
  );
  const [key] = useState(newIdempotencyKey);
  const navigate = useNavigate();
  const resizes = verb === 'resize';
  const { settled: wanted, current } = useSettled<Wanted>({
    size: sizeOf(choice),
    window: inWindow ? windowText : undefined,
  });
  const { data, error, isLoading, refetch } = useQuery({
    ...maintenancePlanQuery(project, cluster.name, wanted),
    enabled: !resizes || wanted.size !== undefined,
  });
  const act = useMaintenance(project, cluster.name, wanted);
  const done = () => {
    onClose();
    // The Nodes page shows the scheduled maintenance.
    if (inWindow)
      void navigate({
        to: '/p/$project/clusters/$cluster/nodes',
        params: { project, cluster: cluster.name },
      });
  };
  const title = resizes ? 'Resize' : 'Restart';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${title} ${cluster.name}`}
      action={inWindow ? `Schedule ${verb}` : `${title} cluster`}
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data && current ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(
          { key, tag: data?.tag },
          { onSuccess: done, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      {resizes ? (
        <>
          <Text>
            {cluster.size
              ? `Current size: ${planText(cluster.size)}.`
              : 'The nodes share the whole machine now, without limits.'}
          </Text>
          <SizeFields
            project={project}
            cluster={cluster}
            none="Choose a size"
            value={choice}
            error={act.error ?? error}
            onChange={setChoice}
          />
        </>
      ) : (
        <Text>
          The nodes of {cluster.name} restart one after another. If possible, a replica takes over
          before the primary restarts.
        </Text>
      )}
      <Radio.Group
        label="When"
        value={inWindow ? 'window' : 'now'}
        onChange={(next) => setInWindow(next === 'window')}
      >
        <Stack gap="xs" mt={4}>
          <Radio value="now" label="Now" />
          <Radio value="window" label="In a maintenance window" />
        </Stack>
      </Radio.Group>
      {inWindow ? (
        <TextInput
          label="Maintenance window"
          description={`Days and times in ${timeZone()}, such as sun 03:00-05:00`}
          value={windowText}
          error={errorAt(act.error ?? error, 'window')}
          onChange={(event) => setWindowText(event.currentTarget.value)}
        />
      ) : null}
      {isLoading ? (
        <Waiting />
      ) : data ? (
        <PlanText plan={data.plan} summary={resizes || inWindow} />
      ) : (
        <ActError error={error} />
      )}
    </ConfirmDialog>
  );
}
