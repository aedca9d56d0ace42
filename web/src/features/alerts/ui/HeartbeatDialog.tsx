import { useState } from 'react';
import { TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import {
  emptyNotifier,
  generateSecret,
  HEARTBEAT,
  NOTIFIER_SECRETS,
  notifierBody,
  notifierFaults,
  type NotifierDraft,
} from '../model';
import { useAddNotifier } from '../queries';

/** Adds a webhook that gets only heartbeats. Its secret is not shown, as monitoring services check no signature. */
export function HeartbeatDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [draft, setDraft] = useDraft<NotifierDraft>(
    'heartbeat',
    () => ({
      ...emptyNotifier,
      name: HEARTBEAT,
      secret: generateSecret(),
      events: [HEARTBEAT],
    }),
    NOTIFIER_SECRETS,
  );
  const [tried, setTried] = useState(false);
  const add = useAddNotifier(project);
  const faults = notifierFaults(draft);
  const send = () => {
    setTried(true);
    if (Object.keys(faults).length === 0)
      add.mutate({ key: newIdempotencyKey(), body: notifierBody(draft) }, { onSuccess: onClose });
  };
  const input = (name: 'url' | 'name', label: string, placeholder?: string) => (
    <TextInput
      label={label}
      placeholder={placeholder}
      value={draft[name]}
      onChange={(e) => setDraft({ ...draft, [name]: e.currentTarget.value })}
      error={(tried && faults[name]) || errorAt(add.error, name)}
      autoComplete="off"
      spellCheck={false}
    />
  );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Add a heartbeat"
      action="Add heartbeat"
      busy={add.isPending}
      error={add.error}
      focus="action"
      onConfirm={send}
    >
      <p style={{ margin: 0 }}>
        Mainstay cannot send an alert while it is down. Create a check at a monitoring service such
        as Healthchecks, and enter its address. Mainstay calls the address every minute, and the
        service warns you when the calls stop.
      </p>
      {input('url', 'Address', 'https://hc.example.com/ping/…')}
      {input('name', 'Name')}
    </ConfirmDialog>
  );
}
