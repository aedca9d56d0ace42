import { useState } from 'react';
import { TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import { useDraft } from '~/shared/lib/draft';
import { nameWrong } from '~/shared/lib/name';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { membersFault } from '../model';
import { useCreateGroup } from '../queries';
import { MemberChoice } from './MemberChoice';

export function CreateGroupDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [name, setName] = useDraft('group-name', '');
  const [members, setMembers] = useDraft<string[]>('group-members', []);
  const [tried, setTried] = useState(false);
  const [key, setKey] = useState(newIdempotencyKey);
  const act = useCreateGroup(project);
  const nameFault = nameWrong(name);
  const send = () => {
    setTried(true);
    if (!nameFault && !membersFault(members))
      act.mutate(
        { key, body: { name, members } },
        { onSuccess: onClose, onError: () => setKey(newIdempotencyKey()) },
      );
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Create group"
      action="Create group"
      busy={act.isPending}
      error={act.error}
      focus="action"
      onConfirm={send}
    >
      <p style={{ margin: 0 }}>
        The members of a group are backed up at the same point in time and restored together.
      </p>
      <TextInput
        label="Name"
        placeholder="shop"
        value={name}
        onChange={(e) => setName(e.currentTarget.value)}
        error={(tried && nameFault) || errorAt(act.error, 'name')}
        autoComplete="off"
        spellCheck={false}
      />
      <MemberChoice
        project={project}
        members={members}
        onChange={setMembers}
        fault={tried ? membersFault(members) : undefined}
      />
    </ConfirmDialog>
  );
}
