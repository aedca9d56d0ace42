import { useState } from 'react';
import { TextInput } from '@mantine/core';
import { useNavigate } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { isSent } from '~/shared/lib/sent';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { nameFault } from '../model';
import { useCreateProject } from '../queries';

/** Creates a project. Only administrators may do that. */
export function NewProjectDialog({
  taken,
  onClose,
}: {
  taken: readonly string[];
  onClose: () => void;
}) {
  const [name, setName] = useDraft('project', '');
  const [tried, setTried] = useState(false);
  const [key] = useState(newIdempotencyKey);
  const navigate = useNavigate();
  const act = useCreateProject();
  const fault = nameFault(name, isSent(act) ? [] : taken);

  const create = () => {
    setTried(true);
    if (fault) return;
    const onSuccess = () => {
      onClose();
      void navigate({ to: '/p/$project/clusters', params: { project: name } });
    };
    act.mutate({ key, name }, { onSuccess });
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="New project"
      action="Create project"
      busy={act.isPending}
      error={act.error}
      focus="action"
      onConfirm={create}
    >
      <p style={{ margin: 0 }}>
        A project has its own clusters, storages and members. It starts with a storage named “local”
        in its own directory.
      </p>
      <TextInput
        label="Name"
        placeholder="lab"
        value={name}
        onChange={(e) => setName(e.currentTarget.value)}
        error={(tried ? fault : undefined) ?? errorAt(act.error, 'name')}
        autoComplete="off"
        spellCheck={false}
        data-autofocus
      />
    </ConfirmDialog>
  );
}
