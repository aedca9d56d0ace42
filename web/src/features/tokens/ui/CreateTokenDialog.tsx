import { useState } from 'react';
import { Select, TextInput } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import type { CopyLimits, Role } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { DaysInput } from '~/shared/ui/DaysInput';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { limitFaults, roleSays } from '../model';
import { useCreateToken } from '../queries';
import { LimitFields } from './LimitFields';

const roles: readonly Role[] = ['viewer', 'operator', 'admin', 'owner'];
const choices = [
  ...roles.map((r) => ({ value: r, label: `${r}: ${roleSays[r]}` })),
  { value: 'copies', label: 'limited: only masked copies' },
];

export function CreateTokenDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const [name, setName] = useDraft('token-name', '');
  const [role, setRole] = useDraft<Role | 'copies'>('token-role', 'viewer');
  const [copies, setCopies] = useDraft<CopyLimits>('token-copies', { cluster: '', script: '' });
  const [days, setDays] = useDraft<number | string>('token-days', 90);
  const [tried, setTried] = useState(false);
  const [key] = useState(newIdempotencyKey);
  const act = useCreateToken(project);
  const fault =
    name.trim() === '' ? 'Enter a name that shows what the token is used for.' : undefined;
  const daysFault =
    days === '' || (typeof days === 'number' && days > 0)
      ? undefined
      : 'Enter a number of days, such as 30, or leave the field empty.';
  const send = () => {
    setTried(true);
    if (fault || daysFault || (role === 'copies' && Object.keys(limitFaults(copies)).length > 0))
      return;
    const access = role === 'copies' ? { copies } : { role };
    act.mutate({
      key,
      body: {
        name: name.trim(),
        ...access,
        project,
        ...(typeof days === 'number' && days > 0 ? { expires: days } : {}),
      },
    });
  };
  if (act.data) {
    const leftBehind = act.data.copies_left_behind ?? [];
    return (
      <ConfirmDialog
        opened
        onClose={onClose}
        title={`Token ${name}`}
        action="I have copied it"
        onConfirm={onClose}
        result
      >
        <Sentence tone="warn">Copy the token now; it is not shown again.</Sentence>
        <CopyField value={act.data.token} what="the token" />
        {leftBehind.length > 0 ? (
          <Sentence tone="warn" banner>
            The new token cannot see, replace or delete the copies that were masked with another
            script: {leftBehind.join(', ')}. Delete each on the Clusters page, or let them expire.
          </Sentence>
        ) : null}
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Create token"
      action="Create token"
      busy={act.isPending}
      error={act.error}
      focus="action"
      onConfirm={send}
    >
      <TextInput
        label="Name"
        placeholder="nightly-report"
        value={name}
        onChange={(e) => setName(e.currentTarget.value)}
        error={(tried && fault) || errorAt(act.error, 'name')}
        autoComplete="off"
      />
      <Select
        label={`Role in ${project}`}
        data={choices}
        value={role}
        onChange={(next) => setRole((next ?? 'viewer') as typeof role)}
        allowDeselect={false}
      />
      {role === 'copies' ? (
        <LimitFields
          project={project}
          value={copies}
          showFaults={tried}
          error={act.error}
          onChange={setCopies}
        />
      ) : null}
      <DaysInput
        label="Token expires after"
        description="In days. Leave empty for a token that never expires"
        value={days}
        onChange={setDays}
        error={daysFault ?? errorAt(act.error, 'expires')}
      />
    </ConfirmDialog>
  );
}
