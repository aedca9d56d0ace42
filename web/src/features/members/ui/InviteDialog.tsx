import { useState } from 'react';
import { Select, TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import type { Role } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { mayDo, roles } from '../model';
import { useInvite } from '../queries';
import { LinkOnce } from './LinkOnce';

/** A link for one person, shown once: whoever has it becomes a member. */
export function InviteDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [email, setEmail] = useDraft('invitation-email', '');
  const [role, setRole] = useDraft<Role>('invitation-role', 'viewer');
  const [tried, setTried] = useState(false);
  const [key] = useState(newIdempotencyKey);
  const act = useInvite(project);
  const fault = /^\S+@\S+$/.test(email.trim())
    ? undefined
    : 'Enter an e-mail address, such as ann@example.org.';
  const send = () => {
    setTried(true);
    if (!fault) act.mutate({ key, body: { email: email.trim(), role } });
  };
  if (act.data)
    return (
      <LinkOnce
        title={`Invitation for ${email}`}
        to={email}
        does="becomes a member"
        link={act.data}
        onClose={onClose}
      />
    );

  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Invite to ${project}`}
      action="Invite"
      busy={act.isPending}
      error={act.error}
      focus="action"
      onConfirm={send}
    >
      <TextInput
        label="E-mail"
        type="email"
        placeholder="ann@example.org"
        value={email}
        onChange={(e) => setEmail(e.currentTarget.value)}
        error={(tried ? fault : undefined) ?? errorAt(act.error, 'email')}
        autoComplete="off"
        data-autofocus
      />
      <Select
        label="Role"
        description={mayDo.find((m) => m.from === role)?.what}
        data={[...roles]}
        value={role}
        onChange={(next) => setRole((next ?? 'viewer') as Role)}
        allowDeselect={false}
      />
    </ConfirmDialog>
  );
}
