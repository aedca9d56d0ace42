import { PasswordInput, Text, Textarea, TextInput } from '@mantine/core';
import { useState } from 'react';
import type { SsoProvider } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { useSetProvider } from '../queries';

export function ProviderDialog({
  provider,
  onClose,
}: {
  provider?: SsoProvider;
  onClose: () => void;
}) {
  const act = useSetProvider();
  const [initial] = useState({
    name: provider?.name ?? 'SSO',
    issuer: provider?.issuer ?? '',
    client_id: provider?.client_id ?? '',
    client_secret: '',
    groups_claim: provider?.groups_claim ?? 'groups',
    scopes: provider?.scopes.join(' ') ?? '',
    ca: provider?.ca ?? '',
  });
  const [draft, setDraft] = useDraft('sso-provider', initial, ['client_secret']);
  type Field = keyof typeof initial;
  const field = (name: Field) => ({
    value: draft[name],
    error: errorAt(act.error, name),
    onChange: (event: { currentTarget: { value: string } }) =>
      setDraft({ ...draft, [name]: event.currentTarget.value }),
  });
  const isEdited = (name: string) => draft[name as Field] !== initial[name as Field];
  const save = () => {
    const all = { ...draft, scopes: draft.scopes.split(/[\s,]+/).filter(Boolean) };
    // A field that was not edited is left out, so that it cannot revert another user's change.
    const body = provider
      ? Object.fromEntries(Object.entries(all).filter(([name]) => isEdited(name)))
      : all;

    act.mutate(body, { onSuccess: onClose });
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Identity provider"
      action="Save"
      busy={act.isPending}
      error={act.error}
      onConfirm={save}
    >
      <TextInput
        label="Name"
        description="Shown on the sign-in button"
        {...field('name')}
        data-autofocus
      />
      <TextInput
        label="Issuer URL"
        placeholder="https://login.example.com/realms/staff"
        autoComplete="off"
        {...field('issuer')}
      />
      <TextInput label="Client ID" autoComplete="off" {...field('client_id')} />
      <PasswordInput
        label="Client secret"
        description={provider ? 'Leave empty to keep the stored secret' : 'Stored encrypted'}
        autoComplete="new-password"
        visibilityToggleButtonProps={{ 'aria-label': 'Show the secret', tabIndex: 0 }}
        {...field('client_secret')}
      />
      <TextInput
        label="Groups claim"
        description="A name, or a path such as realm_access.roles"
        {...field('groups_claim')}
      />
      <TextInput label="Scopes" description="Leave empty to detect" {...field('scopes')} />
      <Textarea
        label="CA certificate (optional)"
        description="In PEM format, if this host does not trust the provider's certificate"
        rows={2}
        {...field('ca')}
      />
      {provider ? (
        <Text size="sm">Another issuer or client ID signs out all linked users.</Text>
      ) : null}
    </ConfirmDialog>
  );
}
