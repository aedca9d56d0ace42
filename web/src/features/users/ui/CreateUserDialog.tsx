import { useState } from 'react';
import { TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { emptyForm, formFault, requestOf, type UserForm } from '../model';
import { useCreateUser, type Place } from '../queries';
import type { Scope } from '../scopes';
import { CredentialsDialog } from './CredentialsDialog';
import { useConsent } from './useConsent';
import { plain, UserFields } from './UserFields';

export function CreateUserDialog({
  project,
  cluster,
  scope,
  onClose,
}: Place & { scope: Scope; onClose: () => void }) {
  const [name, setName] = useDraft('db-user-name', '');
  const [form, setForm] = useDraft<UserForm>(
    'db-user-form',
    scope.levels.consume ? { ...emptyForm, access: 'consume' } : emptyForm,
  );
  const [key] = useState(newIdempotencyKey);
  const act = useCreateUser(project, cluster, key);
  const consent = useConsent(act.error);
  if (act.data)
    return (
      <CredentialsDialog
        project={project}
        cluster={cluster}
        user={act.variables.name}
        after={act.data.id}
        onClose={onClose}
      />
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Create a user in ${cluster}`}
      action="Create user"
      busy={act.isPending}
      error={consent.isRefused ? undefined : act.error}
      blocked={name.trim() ? formFault(form) : 'Enter a name.'}
      onConfirm={() => act.mutate({ name: name.trim(), ...requestOf(form), ...consent.request })}
    >
      <TextInput
        label="Name"
        data-autofocus
        value={name}
        error={errorAt(act.error, 'name')}
        onChange={(event) => setName(event.currentTarget.value)}
        {...plain}
      />
      <UserFields
        project={project}
        cluster={cluster}
        scope={scope}
        form={form}
        error={act.error}
        onChange={setForm}
      />
      {consent.field}
    </ConfirmDialog>
  );
}
