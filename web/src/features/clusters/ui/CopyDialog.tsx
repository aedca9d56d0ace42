import { useState } from 'react';
import { Checkbox, NativeSelect, Textarea, TextInput } from '@mantine/core';
import { useDebouncedValue } from '@mantine/hooks';
import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';
import type { Cluster } from '~/api/schema';
import { PlanSelect } from '~/features/maintenance';
import { useDraft } from '~/shared/lib/draft';
import { isSent } from '~/shared/lib/sent';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { EXPIRY, EXPIRY_NOTE, REFRESH, REFRESH_NOTE } from '../copy';
import { nameFault } from '../create';
import { clustersQuery, copyPlanQuery, useCopyCluster } from '../queries';
import { useEngine } from './useEngine';

const DATA = [
  { value: 'backup', label: 'The newest backup' },
  { value: 'present', label: 'The present data' },
];

/**
 * Creates a staging copy: a new cluster from the newest backup or the present data. If the engine runs scripts, a script can mask the data.
 */
export function CopyDialog({
  project,
  cluster: c,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}) {
  const [draft, setDraft] = useDraft(`copy-${c.name}`, {
    name: `${c.name.slice(0, 32)}-staging`,
    data: c.recoverability.to ? 'backup' : 'present',
    script: '',
    databases: '',
    refresh: 'off',
    plan: '',
    expires: 'never',
  });
  // Each edit makes a different request, which needs a new idempotency key.
  const [key, setKey] = useState(newIdempotencyKey);
  const [allowNoChanges, setAllowNoChanges] = useState(false);
  const [tried, setTried] = useState(false);
  const { data: clusters } = useQuery(clustersQuery(project));
  const runsScripts = useEngine(project, c)?.capabilities.includes('scripts');
  const act = useCopyCluster(project, c.name);
  const navigate = useNavigate();
  const field = (name: keyof typeof draft) => ({
    value: draft[name],
    error: errorAt(act.error, name === 'databases' ? 'keep_databases' : name),
    onChange: ({ currentTarget: { value } }: { currentTarget: { value: string } }) => {
      setDraft({ ...draft, [name]: value });
      setKey(newIdempotencyKey());
    },
  });
  const { name, script, refresh, plan, expires } = draft;
  const latest = draft.data === 'present';
  const masked = script.trim() !== '';
  const fault = isSent(act)
    ? undefined
    : nameFault(name, clusters?.items.map((other) => other.name) ?? [], project);

  const [settledName] = useDebouncedValue(name, 400);
  const canPreview =
    Boolean(clusters && c.recoverability.to) &&
    !latest &&
    !fault &&
    settledName === name &&
    act.isIdle;
  // The first line of the server's plan says where the data comes from.
  const origin = useQuery({
    ...copyPlanQuery(project, c.name, settledName),
    enabled: canPreview,
    placeholderData: keepPreviousData,
  }).data?.summary[0];
  const confirm = () => {
    setTried(true);
    if (fault) return;
    const databases = draft.databases.split(',').flatMap((d) => d.trim() || []);
    const onSuccess = () => {
      onClose();
      void navigate({ to: '/p/$project/clusters/$cluster', params: { project, cluster: name } });
    };
    act.mutate(
      {
        key,
        body: {
          name,
          latest,
          refresh,
          expires,
          plan: plan || undefined,
          ...(masked
            ? { script, keep_databases: databases, allow_no_changes: allowNoChanges }
            : {}),
        },
      },
      { onSuccess },
    );
  };
  const noBackup =
    latest || c.recoverability.to
      ? undefined
      : `${c.name} has no backup to copy yet. Back it up first, or copy the present data.`;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Create a staging copy of ${c.name}`}
      action="Create copy"
      size={600}
      busy={act.isPending}
      error={act.error}
      blocked={noBackup}
      onConfirm={confirm}
    >
      <Sentence tone={noBackup ? 'warn' : 'idle'}>
        {noBackup ?? `The copy is a new cluster. ${c.name} is not changed.`}
      </Sentence>
      <TextInput
        label="Name"
        {...field('name')}
        error={(tried && fault) || errorAt(act.error, 'name')}
        autoComplete="off"
        spellCheck={false}
      />
      <NativeSelect
        label="Data to copy"
        description={
          latest
            ? 'Also at each refresh. If a backup is needed for that, it is kept for one day.'
            : origin && <Message text={origin} />
        }
        data={DATA}
        {...field('data')}
      />
      {runsScripts ? (
        <Textarea
          label="Masking script"
          description="Optional SQL that runs before anybody can connect, and again after each refresh. If it fails or changes no row, the copied data is discarded."
          placeholder="UPDATE users SET email = NULL;"
          {...field('script')}
          autosize
          minRows={3}
          maxRows={10}
          spellCheck={false}
        />
      ) : null}
      {masked ? (
        <>
          <TextInput
            label="Other databases to keep"
            description="Separated by commas. All others are left out, and other logins are disabled."
            {...field('databases')}
            autoComplete="off"
            spellCheck={false}
          />
          <Checkbox
            label="Use the data even if no row is changed"
            checked={allowNoChanges}
            onChange={(event) => {
              setAllowNoChanges(event.currentTarget.checked);
              setKey(newIdempotencyKey());
            }}
          />
        </>
      ) : (
        <Sentence tone="warn">
          The copy is not masked: it has all data of {c.name}, including personal data.
        </Sentence>
      )}
      <PlanSelect project={project} none={`The same as ${c.name}`} {...field('plan')} />
      <NativeSelect
        label="Refresh"
        description={REFRESH_NOTE}
        data={REFRESH}
        {...field('refresh')}
      />
      <NativeSelect label="Expires" description={EXPIRY_NOTE} data={EXPIRY} {...field('expires')} />
    </ConfirmDialog>
  );
}
