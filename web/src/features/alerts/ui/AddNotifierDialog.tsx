import { useState } from 'react';
import { NativeSelect, PasswordInput, Stack, TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import {
  channels,
  emptyNotifier,
  generateSecret,
  HEARTBEAT,
  NOTIFIER_SECRETS,
  notifierBody,
  notifierFaults,
  PROBLEMS,
  type NotifierDraft,
} from '../model';
import { useAddNotifier } from '../queries';
import { EventsField } from './EventsField';

const visibilityToggle = { 'aria-label': 'Show value', tabIndex: 0 };

/** Adds a notification channel. If it generates a webhook's secret, it shows that secret afterwards instead of closing. */
export function AddNotifierDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [draft, setDraft] = useDraft<NotifierDraft>('channel', emptyNotifier, NOTIFIER_SECRETS);
  const [tried, setTried] = useState(false);
  const [key, setKey] = useState(newIdempotencyKey);
  const add = useAddNotifier(project);
  // The server never returns a secret, so the one for a webhook without its own is generated here, and shown this once.
  const [generated] = useState(generateSecret);
  const usesGenerated = draft.kind === 'webhook' && !draft.secret;
  const secretToShow = add.isSuccess && usesGenerated ? generated : undefined;

  const faults = tried ? notifierFaults(draft) : {};
  const faultOf = (name: keyof NotifierDraft) => faults[name] ?? errorAt(add.error, name);
  // A changed draft is another request, so it needs a new idempotency key.
  const change = (part: Partial<NotifierDraft>) => {
    setDraft((before) => ({ ...before, ...part }));
    setKey(newIdempotencyKey());
  };
  // A secret means something else for each kind, and only webhooks have a heartbeat, so a change of the kind resets both.
  const changeKind = (kind: NotifierDraft['kind']) =>
    change({
      kind,
      secret: '',
      events: draft.events.includes(HEARTBEAT) ? [PROBLEMS] : draft.events,
    });
  const send = () => {
    if (secretToShow) return onClose();
    setTried(true);
    if (Object.keys(notifierFaults(draft)).length > 0) return undefined;
    return add.mutate(
      { key, body: notifierBody(usesGenerated ? { ...draft, secret: generated } : draft) },
      { onSuccess: () => usesGenerated || onClose() },
    );
  };
  const input = (
    name: keyof NotifierDraft & ('name' | 'url' | 'smtp' | 'from' | 'to' | 'username'),
    label: string,
    placeholder: string,
    description?: string,
  ) => (
    <TextInput
      label={label}
      placeholder={placeholder}
      description={description}
      value={draft[name]}
      onChange={(e) => change({ [name]: e.currentTarget.value })}
      error={faultOf(name)}
      autoComplete="off"
      spellCheck={false}
    />
  );
  const secret = (label: string, description: string) => (
    <PasswordInput
      label={label}
      description={description}
      value={draft.secret}
      onChange={(e) => change({ secret: e.currentTarget.value })}
      error={faultOf('secret')}
      autoComplete="off"
      visibilityToggleButtonProps={visibilityToggle}
    />
  );
  const { example, hint } = channels[draft.kind];
  if (secretToShow) {
    return (
      <ConfirmDialog
        opened
        onClose={onClose}
        title={`Secret of ${draft.name}`}
        action="I have copied it"
        onConfirm={onClose}
        result
      >
        <Sentence tone="warn">
          Copy the secret now; it is not shown again. Your webhook needs it to check the signature
          of messages.
        </Sentence>
        <CopyField value={secretToShow} what="the secret" />
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Add a notification channel"
      action="Add channel"
      size={600}
      busy={add.isPending}
      error={add.error}
      focus="action"
      onConfirm={send}
    >
      <Stack gap="md">
        <NativeSelect
          label="Channel type"
          value={draft.kind}
          onChange={(e) => changeKind(e.currentTarget.value as NotifierDraft['kind'])}
          data={Object.entries(channels).map(([value, { label }]) => ({ value, label }))}
        />
        {input('name', 'Name', 'ops')}
        {draft.kind !== 'email' ? (
          <>
            {input('url', 'Address', example, hint)}
            {draft.kind === 'webhook'
              ? secret('Secret', 'Used to sign messages. Leave empty to generate one')
              : null}
            {draft.kind === 'ntfy'
              ? secret('Access token', 'Only for a protected topic. Stored encrypted')
              : null}
          </>
        ) : (
          <>
            {input('smtp', 'Mail server', example, hint)}
            {input('from', 'Sender', 'mainstay@example.org')}
            {input('to', 'Recipients', 'ops@example.org, ann@example.org')}
            {input('username', 'User name', 'mainstay')}
            <PasswordInput
              label="Password"
              description="Stored encrypted"
              value={draft.password}
              onChange={(e) => change({ password: e.currentTarget.value })}
              error={faultOf('password')}
              autoComplete="off"
              visibilityToggleButtonProps={visibilityToggle}
            />
          </>
        )}
        <EventsField
          value={draft.events}
          webhook={draft.kind === 'webhook'}
          onChange={(events) => change({ events })}
        />
      </Stack>
    </ConfirmDialog>
  );
}
