import { useState } from 'react';
import { Checkbox, Stack, TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import type { CreateBackup, Group } from '~/api/schema';
import { useDefaults } from '~/features/defaults';
import { useDraft, useEditDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DaysInput } from '~/shared/ui/DaysInput';
import { errorAt } from '~/shared/ui/FieldError';
import { membersChange, membersFault } from '../model';
import { useBackUpGroup, useDeleteGroup, useSetMembers } from '../queries';
import { MemberChoice } from './MemberChoice';

interface Props {
  project: string;
  group: Group;
  onClose: () => void;
}

export function BackUpGroupDialog({ project, group, onClose }: Props) {
  const defaults = useDefaults();
  const [description, setDescription] = useDraft(`backup-${group.id}-description`, '');
  const [days, setDays] = useDraft<number | string>(
    `backup-${group.id}-days`,
    defaults.backup_days,
  );
  const [keep, setKeep] = useDraft(`backup-${group.id}-keep`, false);
  const [key] = useState(newIdempotencyKey);
  const act = useBackUpGroup(project, group.id);
  const wrong = !keep && (typeof days !== 'number' || days < 1);
  const body = {
    ...(description.trim() ? { description: description.trim() } : {}),
    ...(keep ? { keep: true } : { retention_days: Number(days) }),
  } as CreateBackup;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Back up ${group.name}`}
      action="Back up group now"
      busy={act.isPending}
      error={act.error}
      blocked={wrong ? 'Enter the number of days to keep the backup.' : undefined}
      focus="action"
      onConfirm={() => act.mutate({ key, body }, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        All members ({group.members.join(', ')}) are backed up at the same point in time. Writes are
        paused briefly. The group backup is complete only if the backups of all members succeed.
      </p>
      <Stack gap="md">
        <TextInput
          label="Description"
          value={description}
          onChange={(e) => setDescription(e.currentTarget.value)}
          maxLength={200}
          error={errorAt(act.error, 'description')}
        />
        <DaysInput
          label="Keep for"
          value={days}
          onChange={setDays}
          disabled={keep}
          error={wrong ? 'Enter at least 1 day.' : errorAt(act.error, 'retention_days')}
        />
        <Checkbox
          label="Keep until deleted"
          checked={keep}
          onChange={(e) => setKeep(e.currentTarget.checked)}
        />
      </Stack>
    </ConfirmDialog>
  );
}

export function MembersDialog({ project, group, onClose }: Props) {
  const [members, setMembers] = useEditDraft(`members-${group.id}`, group.members);
  const act = useSetMembers(project, group.id);
  const fault = membersFault(members);
  const change = membersChange(group.members, members);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Members of ${group.name}`}
      action="Set members"
      busy={act.isPending}
      error={act.error}
      blocked={fault ?? (change ? undefined : 'No changes to apply.')}
      focus="action"
      onConfirm={() => act.mutate(members, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        From the next backup on, the selected clusters are backed up at the same point in time.
        Earlier backups of the group do not change.
      </p>
      <MemberChoice project={project} members={members} onChange={setMembers} fault={fault} />
      {change ? <p style={{ margin: 0 }}>{change}.</p> : null}
    </ConfirmDialog>
  );
}

export function DeleteGroupDialog({ project, group, onClose }: Props) {
  const act = useDeleteGroup(project, group.id);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Delete the group ${group.name}`}
      action="Delete group"
      typed={group.name}
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(undefined, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        {group.members.join(', ')} and their own backups are kept. These clusters will no longer be
        backed up at the same point in time, and earlier backups of the group can no longer be
        restored together.
      </p>
    </ConfirmDialog>
  );
}
