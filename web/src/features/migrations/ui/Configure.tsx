import { useState, type FormEvent, type ReactNode } from 'react';
import {
  Button,
  Checkbox,
  Group,
  NativeSelect,
  PasswordInput,
  Stack,
  Textarea,
  TextInput,
} from '@mantine/core';

import type { MigrationProfile } from '~/api/schema';
import { MIGRATION_LABELS } from '~/shared/lib/migrationFlags';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { encryptions, faults, pasted, sourceHints, type Draft } from '../model';

interface Props {
  engine: string;
  /** Missing until the catalogue has loaded. */
  profile?: MigrationProfile;
  draft: Draft;
  onChange: (draft: Draft) => void;
  /** The fields that an import has too. */
  fields: ReactNode;
  error: unknown;
  busy: boolean;
  onCheck: (draft: Draft) => void;
  onDump: () => void;
  onClose: () => void;
}

/**
 * The first step of a migration: the form for the connection to the source database. `onCheck` gets the form once it is valid, and `onDump`
 * switches to the import of a dump.
 */
export function Configure({
  engine,
  profile,
  draft,
  onChange,
  fields,
  error,
  busy,
  onCheck,
  onDump,
  onClose,
}: Props) {
  const needsDatabase = profile?.needs_database ?? false;
  const hints = sourceHints[engine];
  const needsUser = needsDatabase || hints?.user !== undefined;

  const [tried, setTried] = useState(false);
  const fieldErrors = tried ? faults(draft, needsDatabase, hints) : {};
  const change = (more: Partial<Draft>) => onChange({ ...draft, ...more });
  const refused = (name: string) => errorAt(error, name, `source.${name}`);
  const withUrlRead = { ...draft, ...pasted(draft.host, profile) };
  // A pasted URL is read at once. One that is typed key by key is incomplete until the field is left or the form is sent.
  const changeHost = (host: string) => {
    const isPasted = Math.abs(host.length - draft.host.length) > 1;
    change((isPasted && pasted(host, profile)) || { host });
  };
  // The props that the text fields share. A field shows the form's own error, or else the server's.
  const fieldProps = (name: 'host' | 'port' | 'database' | 'user' | 'options') => ({
    value: draft[name],
    error: fieldErrors[name] ?? refused(name),
    autoComplete: 'off',
    spellCheck: false,
  });
  const submit = (event: FormEvent) => {
    event.preventDefault();
    setTried(true);
    onChange(withUrlRead);
    if (Object.keys(faults(withUrlRead, needsDatabase, hints)).length === 0) onCheck(withUrlRead);
  };
  return (
    <form onSubmit={submit}>
      <Stack gap="md">
        {profile?.source_effect === 'emptied' ? (
          <Sentence tone="warn">
            The migration empties the queues of the source: their messages are moved, not copied.
            This cannot be undone.
          </Sentence>
        ) : null}
        <TextInput
          label="Host"
          description="You can also paste a connection URL."
          withAsterisk
          {...fieldProps('host')}
          onChange={(e) => changeHost(e.currentTarget.value)}
          onBlur={(e) => {
            // Reading the URL changes the form's height, which would move a button away from the click.
            if (!(e.relatedTarget instanceof HTMLButtonElement)) onChange(withUrlRead);
          }}
        />
        <Group grow align="flex-start">
          <TextInput
            label="Port"
            placeholder="Default"
            {...fieldProps('port')}
            onChange={(e) => change({ port: e.currentTarget.value })}
          />
          {profile?.database_label ? (
            <TextInput
              label={profile.database_label}
              withAsterisk={needsDatabase}
              placeholder={needsDatabase ? undefined : 'All'}
              {...fieldProps('database')}
              onChange={(e) => change({ database: e.currentTarget.value })}
            />
          ) : null}
        </Group>
        <Group grow align="flex-start">
          <TextInput
            label="User"
            withAsterisk={needsUser}
            placeholder={needsUser ? undefined : 'Optional'}
            {...fieldProps('user')}
            onChange={(e) => change({ user: e.currentTarget.value })}
          />
          <PasswordInput
            label={MIGRATION_LABELS.password}
            error={refused('password')}
            value={draft.password}
            onChange={(e) => change({ password: e.currentTarget.value })}
            autoComplete="off"
            visibilityToggleButtonProps={{ 'aria-label': 'Show password', tabIndex: 0 }}
          />
        </Group>
        {profile?.takes_options ? (
          <TextInput
            label="Options"
            description={`${hints?.options?.text ?? 'As after the question mark of a URL.'} Do not enter secrets here.`}
            placeholder={hints?.options?.example ?? 'name=value&name=value'}
            {...fieldProps('options')}
            onChange={(e) => change({ options: e.currentTarget.value })}
          />
        ) : null}
        <NativeSelect
          label={MIGRATION_LABELS.tls}
          error={refused('tls')}
          data={[...encryptions]}
          value={draft.tls}
          onChange={(e) => change({ tls: e.currentTarget.value as Draft['tls'] })}
        />
        {draft.tls === 'verify' ? (
          <Textarea
            label={MIGRATION_LABELS.ca}
            error={refused('ca')}
            description="In PEM format. Leave empty to use the CA certificates installed on the host of the primary."
            value={draft.ca}
            onChange={(e) => change({ ca: e.currentTarget.value })}
            autosize
            minRows={1}
            maxRows={6}
            spellCheck={false}
          />
        ) : null}
        {fields}
        <Checkbox
          label={MIGRATION_LABELS.once}
          description="Applications must not write during the copy. Otherwise the migration is live if the source allows that."
          checked={draft.once}
          error={refused('method')}
          onChange={(e) => change({ once: e.currentTarget.checked })}
        />
        {/* Only the engines with named databases are copied with dump tools. */}
        {needsDatabase ? (
          <Checkbox
            label={MIGRATION_LABELS.trust}
            description="Continue even if the dump and restore tools on the host of the primary have known vulnerabilities."
            checked={draft.trusted}
            onChange={(e) => change({ trusted: e.currentTarget.checked })}
          />
        ) : null}
        <Sentence
          tone="idle"
          action={
            profile?.dump_formats ? (
              <Button variant="default" size="compact-sm" onClick={onDump}>
                Import a dump instead
              </Button>
            ) : undefined
          }
        >
          The checks change nothing. For a large schema, they can take minutes.
        </Sentence>
        <DialogFooter error={error}>
          <Button variant="default" onClick={onClose}>
            Cancel
          </Button>
          <Button type="submit" loading={busy}>
            Check
          </Button>
        </DialogFooter>
      </Stack>
    </form>
  );
}
