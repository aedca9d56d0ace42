import { useState } from 'react';
import {
  NativeSelect,
  NumberInput,
  PasswordInput,
  Stack,
  Textarea,
  TextInput,
} from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import type { Provider } from '~/api/schema';
import { useDefaults } from '~/features/defaults';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { credentialsOf, keyLines, KINDS, NO_CREDENTIALS } from '../model';
import { useAddProvider, useChangeProvider } from '../queries';

/** Adds a provider, or changes `provider`. */
export function ProviderDialog({
  project,
  provider: existing,
  onClose,
}: {
  project: string;
  provider?: Provider;
  onClose: () => void;
}) {
  const [key] = useState(newIdempotencyKey);
  const [draft, setDraft] = useDraft(
    `provider-${existing?.id ?? 'new'}`,
    {
      ...NO_CREDENTIALS,
      kind: existing?.kind ?? 'hetzner',
      name: '',
      endpoint: '',
      image: existing?.image ?? '',
      ssh_public_keys: existing?.ssh_public_keys.join('\n') ?? '',
    },
    ['token', 'secret_key'],
  );
  const defaults = useDefaults();
  const [limit, setLimit] = useDraft<number | string>(
    `provider-${existing?.id ?? 'new'}-limit`,
    existing?.max_machines ?? defaults.max_machines,
  );
  const [add, change] = [useAddProvider(project), useChangeProvider(project, existing?.id ?? '')];
  const act = existing ? change : add;

  const field = (name: keyof typeof draft) => ({
    value: draft[name],
    error: errorAt(act.error, name),
    onChange: (e: { currentTarget: { value: string } }) =>
      setDraft({ ...draft, [name]: e.currentTarget.value }),
    autoComplete: 'off',
    spellCheck: false,
  });
  const credentials = credentialsOf(draft.kind, draft);
  const hasPrivateKey = draft.ssh_public_keys.includes('PRIVATE KEY');
  const incomplete =
    limit === '' ||
    (!existing && (!draft.name.trim() || !Object.values(credentials).every(Boolean)));
  const save = () => {
    const image = draft.image.trim();
    const body = {
      ...credentials,
      ssh_public_keys: keyLines(draft.ssh_public_keys),
      max_machines: Number(limit),
    };
    if (existing) change.mutate({ ...body, image }, { onSuccess: onClose });
    else
      add.mutate(
        {
          key,
          body: {
            ...body,
            name: draft.name.trim(),
            kind: draft.kind,
            endpoint: draft.endpoint.trim() || undefined,
            image: image || undefined,
          },
        },
        { onSuccess: onClose },
      );
  };
  const secretHelp = existing
    ? 'Leave empty to keep the current one. A new one must be of the same account.'
    : 'Needs read and write access. Stored encrypted.';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={existing ? `Edit ${existing.name}` : 'Add provider'}
      action={existing ? 'Save' : 'Add provider'}
      busy={act.isPending}
      error={act.error}
      blocked={incomplete || hasPrivateKey ? 'Complete the form.' : undefined}
      onConfirm={save}
    >
      {existing ? null : (
        <>
          <Sentence tone="warn">
            Providers are experimental: they were tested against their published API descriptions,
            and not with real accounts.
          </Sentence>
          <NativeSelect
            label="Type"
            data={Object.entries(KINDS).map(([value, label]) => ({ value, label }))}
            {...field('kind')}
          />
          <TextInput label="Name" placeholder="my-cloud" {...field('name')} />
        </>
      )}
      {draft.kind === 'ec2' ? (
        <>
          <TextInput
            label="Access key ID"
            placeholder={existing?.access_key ?? undefined}
            {...field('access_key')}
          />
          <PasswordInput
            label="Secret access key"
            description={secretHelp}
            {...field('secret_key')}
            autoComplete="new-password"
          />
        </>
      ) : (
        <PasswordInput
          label="API token"
          description={secretHelp}
          {...field('token')}
          autoComplete="new-password"
        />
      )}
      <NumberInput
        label="Machine limit"
        description="Mainstay never rents more machines than this."
        min={0}
        allowDecimal={false}
        clampBehavior="none"
        value={limit}
        error={errorAt(act.error, 'max_machines')}
        onChange={setLimit}
      />
      <details>
        <summary>More options</summary>
        <Stack gap="md" mt="sm">
          <Textarea
            label="SSH public keys (optional)"
            description="One on each line. They let you sign in to new machines as the user admin."
            rows={2}
            {...field('ssh_public_keys')}
            error={
              hasPrivateKey
                ? 'This is a private key. Use the file that ends in .pub.'
                : errorAt(act.error, 'ssh_public_keys')
            }
          />
          {existing ? null : (
            <TextInput
              label="API endpoint (optional)"
              description="Leave empty for the provider’s own."
              {...field('endpoint')}
            />
          )}
          <TextInput
            label="Image (optional)"
            description="Needs cloud-init, systemd and apt. Leave empty for the newest Debian."
            {...field('image')}
          />
        </Stack>
      </details>
    </ConfirmDialog>
  );
}
