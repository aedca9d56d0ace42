import { useState } from 'react';
import { Stack } from '@mantine/core';
import type { Storage } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { loginBody, loginFaults, loginFields } from '../login';
import type { Draft } from '../model';
import { useSetStorage } from '../queries';
import { FieldInput } from './FieldInput';

/** Changes the credentials of a storage. The server never returns them. */
export function LoginDialog({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: Storage;
  onClose: () => void;
}) {
  const [tried, setTried] = useState(false);
  const act = useSetStorage(project, storage.name);
  const fields = loginFields(storage);
  const secrets = fields.filter((field) => field.secret).map((field) => field.name);
  const [draft, setDraft] = useDraft<Draft>(`credentials-${storage.name}`, {}, secrets);
  const body = loginBody(fields, draft);
  const faults = loginFaults(draft);
  const wrong = tried ? faults : {};

  const change = (name: string, value: string) => {
    setDraft((before) => ({ ...before, [name]: value }));
    if (act.error) act.reset();
  };
  const send = () => {
    setTried(true);
    if (Object.keys(faults).length === 0) act.mutate(body, { onSuccess: onClose });
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Change the credentials of ${storage.name}`}
      action="Check and change"
      size={640}
      busy={act.isPending}
      error={act.error}
      blocked={Object.keys(body).length === 0 ? 'Enter the new credentials.' : undefined}
      focus="action"
      onConfirm={send}
    >
      <p style={{ margin: 0 }}>
        The location stays {storage.location}. Backups, schedules and PITR are not affected. Enter
        the new key before the old key expires.
      </p>
      <Stack gap="md">
        {fields.map((f) => (
          <FieldInput
            key={f.name}
            field={f}
            value={draft[f.name] ?? ''}
            fault={wrong[f.name] ?? errorAt(act.error, f.name)}
            onChange={(value) => change(f.name, value)}
          />
        ))}
      </Stack>
      <Sentence tone="idle">
        The new credentials are tested with a write and a read before saving.
      </Sentence>
    </ConfirmDialog>
  );
}
