import { useState } from 'react';
import { Button, Checkbox, Group, Radio, Stack, TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import type { AddHost, Host } from '~/api/schema';
import { OperationDialog } from '~/features/operations/ui/OperationDialog';
import {
  MachinePicker,
  useFreshPrices,
  useReloadProviders,
  useRented,
  type MachineDraft,
} from '~/features/providers';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { useCreateHostToken } from '../queries';
import { useAddHost, usePlanHost } from '../setup';
import { accessOf, hostKeyOf, NO_SSH, SSH_SECRETS, sshBlocked } from '../ssh';
import { HostKey } from './HostKey';
import { JoinDialog } from './JoinDialog';
import { SshFields } from './SshFields';

/**
 * Adds a host. Over SSH or at a provider, the dialog shows the form, then the plan, then the running operation. With a command, it shows
 * the form and then the join command.
 */
export function AddHostDialog({
  project,
  hosts,
  onClose,
}: {
  project: string;
  hosts: readonly Host[];
  onClose: () => void;
}) {
  const [key] = useState(newIdempotencyKey);
  const [method, setMethod] = useDraft('host-method', 'ssh');
  const [draft, setDraft] = useDraft('host', { name: '', region: '', address: '' });
  const [noEtcd, setNoEtcd] = useDraft('host-no-etcd', false);
  const [ssh, setSsh] = useDraft('host-ssh', NO_SSH, SSH_SECRETS);
  const [machine, setMachine] = useDraft<MachineDraft>('host-machine', {});
  // The choice of a machine to rent. It is `undefined` with the other methods, and if there are no providers.
  const rented = useRented(project, method === 'provider' ? machine : undefined);
  const [token, plan, add] = [
    useCreateHostToken(project),
    usePlanHost(project),
    useAddHost(project),
  ];
  const reload = useReloadProviders();
  const error = token.error ?? plan.error ?? add.error;
  useFreshPrices(error);
  if (token.data) return <JoinDialog token={token.data} hosts={hosts} onClose={onClose} />;
  if (add.data)
    return (
      <OperationDialog
        project={project}
        operation={add.data}
        onEnd={rented && reload}
        onClose={onClose}
      />
    );

  const dialogProps = {
    opened: true,
    onClose,
    title: 'Add host',
    busy: token.isPending || plan.isPending || add.isPending,
    error: hostKeyOf(error) ? undefined : error,
  };
  // If the server refuses an unknown or changed SSH host key, the form shows that key for confirmation, unless the login was edited
  // meanwhile.
  const keepHostKey = (e: Error) =>
    setSsh((now) =>
      now.login === ssh.login ? { ...now, hostKey: hostKeyOf(e) ?? now.hostKey } : now,
    );
  if (plan.data) {
    const backToForm = (e: Error) => {
      keepHostKey(e);
      plan.reset();
    };
    return (
      <ConfirmDialog
        {...dialogProps}
        action={rented ? 'Rent machine' : 'Add host'}
        onConfirm={() => add.mutate({ key, body: plan.variables }, { onError: backToForm })}
      >
        <PlanText plan={plan.data} />
        <Button
          variant="default"
          size="compact-md"
          style={{ alignSelf: 'start' }}
          disabled={add.isPending}
          onClick={plan.reset}
        >
          Back
        </Button>
      </ConfirmDialog>
    );
  }

  const reset = () => [token, plan, add].forEach((act) => act.reset());
  const submitForm = () => {
    reset();
    const [name, region, address] = [draft.name.trim(), draft.region.trim(), draft.address.trim()];
    const where: Partial<AddHost> =
      method === 'ssh'
        ? { ssh: accessOf(ssh), region: region || undefined, address: address || undefined }
        : { machine: rented?.order };
    if (method === 'command') token.mutate({ key: newIdempotencyKey(), region });
    else plan.mutate({ name, no_etcd: noEtcd, ...where }, { onError: keepHostKey });
  };
  const choose = (chosen: string) => {
    reset();
    setMethod(chosen);
  };
  const field = (name: keyof typeof draft) => ({
    value: draft[name],
    error: errorAt(error, name),
    onChange: (e: { currentTarget: { value: string } }) =>
      setDraft({ ...draft, [name]: e.currentTarget.value }),
    autoComplete: 'off',
    spellCheck: false,
  });
  const region = (
    <TextInput
      label="Region (optional)"
      description="The nodes of a cluster are spread over regions."
      placeholder="eu-west"
      {...field('region')}
    />
  );
  const blocked =
    method === 'command'
      ? undefined
      : !draft.name.trim()
        ? 'Enter a name.'
        : method === 'ssh'
          ? sshBlocked(ssh)
          : rented?.order
            ? undefined
            : 'Choose a plan.';
  return (
    <ConfirmDialog
      {...dialogProps}
      action={method === 'command' ? 'Create command' : 'Continue'}
      blocked={blocked}
      onConfirm={submitForm}
    >
      <Radio.Group aria-label="How to add the host" value={method} onChange={choose}>
        <Group gap="md">
          <Radio value="ssh" label="Over SSH" />
          <Radio value="provider" label="At a provider" />
          <Radio value="command" label="With a command" />
        </Group>
      </Radio.Group>
      {method === 'command' ? (
        <>
          <p style={{ margin: 0 }}>
            Install Mainstay and the database engines on the new machine. Then run the join command
            there to add the machine as a host.
          </p>
          {region}
        </>
      ) : method === 'provider' && !rented ? (
        <Sentence tone="idle">
          No providers yet. Close this dialog and choose Add provider, below the hosts.
        </Sentence>
      ) : (
        <>
          <TextInput label="Name" placeholder="db2" {...field('name')} />
          {rented ? (
            <MachinePicker project={project} value={rented} onChange={setMachine} />
          ) : (
            <SshFields project={project} value={ssh} error={error} onChange={setSsh} />
          )}
          <details>
            <summary>More options</summary>
            <Stack gap="md" mt="sm">
              {rented ? null : region}
              {rented ? null : (
                <TextInput
                  label="Announced address (optional)"
                  description="The IP address at which other hosts reach the machine. Leave empty to detect."
                  {...field('address')}
                />
              )}
              <Checkbox
                label="Do not install etcd"
                description="Failover between hosts needs etcd."
                checked={noEtcd}
                onChange={(e) => setNoEtcd(e.currentTarget.checked)}
              />
            </Stack>
          </details>
          {!rented && ssh.hostKey ? (
            <HostKey
              key={ssh.hostKey.fingerprint}
              hostKey={ssh.hostKey}
              onChange={(hostKey) => setSsh({ ...ssh, hostKey })}
            />
          ) : null}
        </>
      )}
    </ConfirmDialog>
  );
}
