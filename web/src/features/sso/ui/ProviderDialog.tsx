import { PasswordInput, Text, Textarea, TextInput } from '@mantine/core';
import { useForm } from '@mantine/form';
import { isProblem } from '~/api/problem';
import type { SsoProvider } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { useSetProvider } from '../queries';

export function ProviderDialog({
  provider,
  onClose,
}: {
  provider?: SsoProvider;
  onClose: () => void;
}) {
  const act = useSetProvider();
  const form = useForm({
    initialValues: {
      name: provider?.name ?? 'SSO',
      issuer: provider?.issuer ?? '',
      client_id: provider?.client_id ?? '',
      client_secret: '',
      groups_claim: provider?.groups_claim ?? 'groups',
      scopes: provider?.scopes.join(' ') ?? '',
      ca: provider?.ca ?? '',
    },
  });
  const fieldOf = (error: unknown) =>
    isProblem(error, 422) && error.field && error.field in form.values ? error.field : undefined;
  const save = () => {
    const all = { ...form.values, scopes: form.values.scopes.split(/[\s,]+/).filter(Boolean) };
    // A field that was not edited is left out, so that it cannot revert another user's change.
    const body = provider
      ? Object.fromEntries(Object.entries(all).filter(([field]) => form.isDirty(field)))
      : all;
    const onError = (error: Error) => {
      const field = fieldOf(error);
      if (field) form.setFieldError(field, error.message);
    };
    form.clearErrors();
    act.mutate(body, { onSuccess: onClose, onError });
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Identity provider"
      action="Save"
      busy={act.isPending}
      error={fieldOf(act.error) ? undefined : act.error}
      onConfirm={save}
    >
      <TextInput
        label="Name"
        description="Shown on the sign-in button"
        {...form.getInputProps('name')}
        data-autofocus
      />
      <TextInput
        label="Issuer URL"
        placeholder="https://login.example.com/realms/staff"
        autoComplete="off"
        {...form.getInputProps('issuer')}
      />
      <TextInput label="Client ID" autoComplete="off" {...form.getInputProps('client_id')} />
      <PasswordInput
        label="Client secret"
        description={provider ? 'Leave empty to keep the stored secret' : 'Stored encrypted'}
        autoComplete="new-password"
        visibilityToggleButtonProps={{ 'aria-label': 'Show the secret', tabIndex: 0 }}
        {...form.getInputProps('client_secret')}
      />
      <TextInput
        label="Groups claim"
        description="A name, or a path such as realm_access.roles"
        {...form.getInputProps('groups_claim')}
      />
      <TextInput
        label="Scopes"
        description="Leave empty to detect"
        {...form.getInputProps('scopes')}
      />
      <Textarea
        label="CA certificate (optional)"
        description="In PEM format, if this host does not trust the provider's certificate"
        rows={2}
        {...form.getInputProps('ca')}
      />
      {provider ? (
        <Text size="sm">Another issuer or client ID signs out all linked users.</Text>
      ) : null}
    </ConfirmDialog>
  );
}
