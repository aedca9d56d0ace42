import { useState } from 'react';
import { Checkbox, Radio, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Host, HostRemoved } from '~/api/schema';
import { OperationDialog } from '~/features/operations/ui/OperationDialog';
import { monthlyText, useReloadProviders } from '~/features/providers';
import { count } from '~/shared/lib/bytes';
import { withActions } from '~/shared/lib/messages';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { mayBeGone } from '../model';
import { removePlanQuery, useRemoveHost } from '../queries';

/** Returns what the user still has to do after the removal: for each lost node, and for an SSH key that stayed on the machine. */
const leftToDo = ({ lost, lost_messages: messages, ssh_key_left: key }: HostRemoved) =>
  withActions(key ? [...lost, key] : lost, messages);

/**
 * Removes a host. The user first decides whether to give up the nodes of an unreachable host, and whether to destroy a rented machine.
 * Afterwards the dialog shows the operation and the remaining steps, if there are any.
 */
export function RemoveHostDialog({
  project,
  host: h,
  onClose,
}: {
  project: string;
  host: Host;
  onClose: () => void;
}) {
  const [confirmedGone, setConfirmedGone] = useState(false);
  const gone = confirmedGone && mayBeGone(h);
  const [machineChoice, setMachineChoice] = useState('');
  const undecided =
    mayBeGone(h) && !gone
      ? 'The host still has nodes.'
      : h.machine && !machineChoice
        ? 'Choose what happens to the machine.'
        : undefined;
  const request = { gone, ...(machineChoice === 'destroy' ? { destroy: true } : {}) };
  const reload = useReloadProviders();
  const act = useRemoveHost(project, h);
  const { data, error } = useQuery({
    ...removePlanQuery(project, h.id, request),
    enabled: !undecided && !act.isPending && !act.isSuccess,
  });
  const remainingSteps =
    act.data &&
    leftToDo(act.data).map((line) => (
      <Sentence key={line.text} tone="warn">
        <Message {...line} />
      </Sentence>
    ));
  const onRemoved = (result: HostRemoved) => {
    if (h.machine) reload();
    if (leftToDo(result).length === 0 && !result.operation) onClose();
  };
  if (act.data?.operation) {
    return (
      <OperationDialog
        project={project}
        operation={act.data.operation}
        onEnd={reload}
        onClose={onClose}
      >
        {remainingSteps}
      </OperationDialog>
    );
  }
  if (remainingSteps?.length) {
    return (
      <ConfirmDialog
        key="result"
        opened
        onClose={onClose}
        title={`Removed ${h.name}`}
        action="Done"
        onConfirm={onClose}
        result
      >
        {remainingSteps}
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${h.name}`}
      action="Remove host"
      typed={h.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={
        undecided ?? (error ? error.message : data ? undefined : 'Checking what will change…')
      }
      onConfirm={() => act.mutate(request, { onSuccess: onRemoved })}
    >
      {mayBeGone(h) ? (
        <>
          <p style={{ margin: 0 }}>
            Host {h.name} does not answer and still has {count(h.node_count, 'node')}. If the
            machine can come back, wait for it and drain the host.
          </p>
          <Checkbox
            label="The machine is gone for good"
            description="The data of its nodes is given up. This cannot be undone."
            checked={confirmedGone}
            onChange={(e) => setConfirmedGone(e.currentTarget.checked)}
          />
        </>
      ) : null}
      {h.machine ? (
        <Radio.Group
          label={`Machine at ${h.machine.provider}`}
          description={`${h.machine.plan} · ${monthlyText(h.machine.price)}`}
          value={machineChoice}
          onChange={setMachineChoice}
        >
          <Stack gap="sm" mt="sm">
            <Radio
              value="destroy"
              label="Destroy the machine"
              description="Its disk is deleted, and you stop paying for it. This cannot be undone."
            />
            <Radio
              value="keep"
              label="Keep the machine"
              description="It keeps running, and you keep paying for it."
            />
          </Stack>
        </Radio.Group>
      ) : null}
      {undecided ? null : error ? (
        <ActError error={error} />
      ) : data ? (
        <PlanText plan={data} />
      ) : (
        <Waiting />
      )}
    </ConfirmDialog>
  );
}
