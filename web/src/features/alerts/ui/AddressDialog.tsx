import { useState } from 'react';
import { PasswordInput, Text, TextInput } from '@mantine/core';
import type { Notifier } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { usePatchNotifier } from '../queries';

/** The server never uses a stored secret with a new address, so these kinds ask for it again. */
const secrets: Record<string, { label: string; description: string }> = {
  webhook: {
    label: 'Secret',
    description:
      'Enter the secret with which the new address checks signatures. It may be the current one.',
  },
  ntfy: { label: 'Access token', description: 'Required if the channel has a token now.' },
};

export function AddressDialog({
  project,
  notifier: n,
  onClose,
}: {
  project: string;
  notifier: Notifier;
  onClose: () => void;
}) {
  const [url, setUrl] = useState('');
  const [secret, setSecret] = useState('');
  const patch = usePatchNotifier(project, n.id);

  const secretField = secrets[n.kind];

  const save = () =>
    patch.mutate({ url: url.trim(), secret: secret || undefined }, { onSuccess: onClose });
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Change the address of ${n.name}`}
      action="Change address"
      busy={patch.isPending}
      error={patch.error}
      blocked={url.trim() ? undefined : 'Enter an address.'}
      onConfirm={save}
    >
      <Text>Current address: {n.target}</Text>
      <TextInput
        label="New address"
        placeholder="https://…"
        value={url}
        onChange={(e) => setUrl(e.currentTarget.value)}
        error={errorAt(patch.error, 'url')}
        autoComplete="off"
        spellCheck={false}
        data-autofocus
      />
      {secretField ? (
        <PasswordInput
          {...secretField}
          value={secret}
          onChange={(e) => setSecret(e.currentTarget.value)}
          error={errorAt(patch.error, 'secret')}
          autoComplete="off"
          visibilityToggleButtonProps={{ 'aria-label': 'Show value', tabIndex: 0 }}
        />
      ) : null}
    </ConfirmDialog>
  );
}
