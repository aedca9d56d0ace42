import { useState } from 'react';
import { TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { EngineEntry } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { useStanding } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { attachmentOf, nameFault } from '../create';
import { clustersQuery, useAttachCluster } from '../queries';

const plain = { autoComplete: 'off', autoCapitalize: 'off', spellCheck: false };

/** `data_dir` reads "Data directory". */
function labelOf(parameter: string): string {
  const words = parameter
    .replaceAll('_', ' ')
    .replace(/\bdir\b/, 'directory')
    .replace(/\burl\b/, 'URL');
  return words.charAt(0).toUpperCase() + words.slice(1);
}

/**
 * Asks for the address of a cluster that runs without Mainstay, so that Mainstay can back it up. The server tests the connection before it
 * saves anything.
 */
export function AttachDialog({
  project,
  engine,
  onClose,
}: {
  project: string;
  engine: EngineEntry;
  onClose: () => void;
}) {
  const [name, setName] = useDraft(`attach-${engine.name}-name`, '');
  const [settings, setSettings] = useDraft<Record<string, string>>(
    `attach-${engine.name}-settings`,
    {},
  );
  const [user, setUser] = useDraft(`attach-${engine.name}-user`, '');
  const [password, setPassword] = useState('');
  const [submitted, setSubmitted] = useState(false);
  const [key] = useState(newIdempotencyKey);
  const act = useAttachCluster(project);
  const navigate = useNavigate();
  const { administrator } = useStanding();
  const namesake = useQuery(clustersQuery(project)).data?.items.find((c) => c.name === name);
  // Attaching a name again with the same engine changes its settings, so the name does not count as taken.
  const isReattaching = namesake?.engine === engine.name;
  const fault = nameFault(name, namesake && !isReattaching ? [name] : [], project);
  const parameters = engine.parameters ?? [];
  const hasLogin = engine.name === 'camunda';
  const refused = (field: string) => errorAt(act.error, field);
  const blocked = administrator ? undefined : 'Requires an administrator of the installation.';
  const confirm = () => {
    setSubmitted(true);
    if (fault) return document.getElementById('attach-name')?.focus();
    return act.mutate(
      { key, body: attachmentOf(engine.name, name, settings, user, password) },
      {
        onSuccess: () =>
          void navigate({
            to: '/p/$project/clusters/$cluster',
            params: { project, cluster: name },
          }),
        // The form may be longer than the screen.
        onError: (e) => isProblem(e) && document.getElementById(`attach-${e.field}`)?.focus(),
      },
    );
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Attach ${engine.title}`}
      action="Attach cluster"
      busy={act.isPending}
      error={act.error}
      blocked={blocked}
      onConfirm={confirm}
    >
      {blocked ? (
        <Sentence tone="warn">{blocked}</Sentence>
      ) : (
        <p style={{ margin: 0 }}>
          Mainstay only backs up this cluster. The connection is tested before saving.
        </p>
      )}
      <TextInput
        {...plain}
        id="attach-name"
        label="Name"
        description="The name cannot be changed later."
        value={name}
        onChange={(e) => setName(e.currentTarget.value)}
        error={(submitted && fault) || refused('name')}
        data-autofocus
      />
      {isReattaching && !act.isPending && !act.isSuccess ? (
        <Sentence tone="warn">
          {name} is already attached. The fields that you fill in replace its current settings.
        </Sentence>
      ) : null}
      {parameters.map((p) => (
        <TextInput
          {...plain}
          key={p.name}
          id={`attach-settings.${p.name}`}
          label={labelOf(p.name)}
          description={p.description}
          placeholder={p.default}
          value={settings[p.name] ?? ''}
          onChange={(e) => setSettings({ ...settings, [p.name]: e.currentTarget.value })}
          error={refused(`settings.${p.name}`)}
        />
      ))}
      {hasLogin ? (
        <>
          <TextInput
            {...plain}
            id="attach-user"
            label="User name"
            description="Optional. For the search server."
            value={user}
            onChange={(e) => setUser(e.currentTarget.value)}
            error={refused('user')}
          />
          <TextInput
            id="attach-password"
            type="password"
            autoComplete="new-password"
            label="Password"
            description="Stored encrypted."
            value={password}
            onChange={(e) => setPassword(e.currentTarget.value)}
            error={refused('password')}
          />
        </>
      ) : null}
    </ConfirmDialog>
  );
}
