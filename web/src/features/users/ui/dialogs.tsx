import { useState } from 'react';
import { NativeSelect, Text, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { overlaps } from '../model';
import {
  changePlanQuery,
  useChange,
  useCreateDatabase,
  useDeleteSlot,
  type Change,
  type Place,
} from '../queries';
import { CredentialsDialog } from './CredentialsDialog';

type Props = Place & { onClose: () => void };

const words: Record<Change['verb'], { title: string; action: string }> = {
  set: { title: 'Change user', action: 'Change user' },
  rotate: { title: 'Rotate the password of', action: 'Rotate password' },
  'end-overlap': { title: 'End the old password of', action: 'End old password' },
  disable: { title: 'Disable user', action: 'Disable user' },
  enable: { title: 'Enable user', action: 'Enable user' },
  delete: { title: 'Delete user', action: 'Delete user' },
  'delete-database': { title: 'Delete database', action: 'Delete database' },
};

/** Shows the server's plan for a change of a user or a database, and applies it. After a password rotation it shows the new credentials. */
export function ChangeDialog({
  project,
  cluster,
  change: asked,
  onClose,
}: Props & { change: Change }) {
  const [overlap, setOverlap] = useDraft(`overlap-${asked.verb}-${asked.name}`, 0);
  const change = overlap > 0 ? { ...asked, overlap } : asked;
  const { data, error, isPending } = useQuery(changePlanQuery(project, cluster, change));
  const [key] = useState(newIdempotencyKey);
  const act = useChange(project, cluster, change, key);
  const { verb, name } = change;
  const deletes = verb.startsWith('delete');
  if (act.data && verb === 'rotate')
    return (
      <CredentialsDialog
        project={project}
        cluster={cluster}
        user={name}
        after={act.data.id}
        onClose={onClose}
      />
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${words[verb].title} ${name}`}
      action={words[verb].action}
      typed={deletes ? name : undefined}
      danger={deletes}
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(undefined, { onSuccess: verb === 'rotate' ? undefined : onClose })
      }
    >
      {verb === 'rotate' ? (
        <NativeSelect
          label="Old password"
          description="Keep the old password valid for a while, so that applications can switch without failed logins."
          data={overlaps}
          value={String(overlap)}
          onChange={(event) => setOverlap(Number(event.currentTarget.value))}
        />
      ) : null}
      {isPending ? <Waiting /> : data ? <PlanText plan={data} /> : <ActError error={error} />}
    </ConfirmDialog>
  );
}

export function CreateDatabaseDialog({ project, cluster, onClose }: Props) {
  const [name, setName] = useDraft('database', '');
  const [key] = useState(newIdempotencyKey);
  const act = useCreateDatabase(project, cluster, key);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Create a database in ${cluster}`}
      action="Create database"
      busy={act.isPending}
      error={act.error}
      blocked={name.trim() ? undefined : 'Enter a name.'}
      onConfirm={() => act.mutate(name.trim(), { onSuccess: onClose })}
    >
      <TextInput
        label="Name"
        data-autofocus
        value={name}
        error={errorAt(act.error, 'name')}
        onChange={(event) => setName(event.currentTarget.value)}
        autoComplete="off"
        autoCapitalize="off"
        spellCheck={false}
      />
    </ConfirmDialog>
  );
}

export function DeleteSlotDialog({ project, cluster, slot, onClose }: Props & { slot: string }) {
  const act = useDeleteSlot(project, cluster, slot);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Delete replication slot ${slot}`}
      action="Delete slot"
      typed={slot}
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(undefined, { onSuccess: onClose })}
    >
      <Text>
        The WAL that this slot retains will be freed. Its consumer will lose the changes that it has
        not read, and must start again with a new slot.
      </Text>
    </ConfirmDialog>
  );
}
