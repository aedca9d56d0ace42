import type { Storage } from '~/api/schema';
import { useState } from 'react';
import { Stack, Text, TextInput, UnstyledButton } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { Advanced } from '~/shared/ui/Advanced';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import type { Draft, Field } from '../model';
import { providerBody, providerFaults, providers, type Provider } from '../providers';
import { useAddStorage } from '../queries';
import { FieldInput } from './FieldInput';
import classes from './Storages.module.css';

const SECRETS = providers.flatMap(({ fields }) =>
  fields.filter((field) => field.secret).map((field) => field.name),
);

/** Asks for the provider, and then for what that provider needs. The server checks the storage before it adds it. */
export function AddStorageDialog({
  project,
  onClose,
  onAdded,
}: {
  project: string;
  onClose: () => void;
  onAdded: (storage: Storage) => void;
}) {
  const [providerTitle, setProviderTitle] = useDraft('storage-provider', providers[0].title);
  const chosen = providers.find((provider) => provider.title === providerTitle) ?? providers[0];
  const [draft, setDraft] = useDraft<Draft>('storage', {}, SECRETS);
  const [tried, setTried] = useState(false);
  const [key, setKey] = useState(newIdempotencyKey);
  const add = useAddStorage(project);
  const wrong = tried ? providerFaults(chosen, draft) : {};
  const faultOf = (name: string) => wrong[name] ?? errorAt(add.error, name);
  const change = (name: string, value: string) => {
    setDraft((before) => ({ ...before, [name]: value }));
    if (add.error) add.reset();
    // A changed draft is another request, so it needs a new idempotency key.
    setKey(newIdempotencyKey());
  };
  const choose = (provider: Provider) => {
    if (provider === chosen) return;
    setProviderTitle(provider.title);
    setTried(false);
    // Each provider asks for its address in another form.
    change('endpoint', '');
  };
  const input = (f: Field) => (
    <FieldInput
      key={f.name}
      field={f}
      value={draft[f.name] ?? ''}
      fault={faultOf(f.name)}
      onChange={(value) => change(f.name, value)}
    />
  );
  const send = () => {
    setTried(true);
    if (Object.keys(providerFaults(chosen, draft)).length === 0)
      add.mutate({ key, body: providerBody(chosen, draft) }, { onSuccess: (s) => onAdded(s) });
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Add storage"
      action="Check and add storage"
      size={640}
      busy={add.isPending}
      error={add.error}
      focus="action"
      onConfirm={send}
    >
      <Stack gap="md">
        <div role="group" aria-label="Provider" className={classes.providers}>
          {providers.map((p) => (
            <UnstyledButton
              key={p.title}
              className={classes.provider}
              aria-pressed={p === chosen}
              onClick={() => choose(p)}
            >
              {p.title}
            </UnstyledButton>
          ))}
        </div>
        <Text size="sm">{chosen.says}</Text>
        <TextInput
          label="Name"
          placeholder="offsite"
          value={draft['name'] ?? ''}
          onChange={(e) => change('name', e.currentTarget.value)}
          error={faultOf('name')}
          autoComplete="off"
          spellCheck={false}
          withAsterisk
        />
        {chosen.fields.filter((f) => !f.advanced).map(input)}
        <Advanced>{chosen.fields.filter((f) => f.advanced).map(input)}</Advanced>
        <Sentence tone="idle">
          The connection is tested with a write and a read before saving.
        </Sentence>
      </Stack>
    </ConfirmDialog>
  );
}
