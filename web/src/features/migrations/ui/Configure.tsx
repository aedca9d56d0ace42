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
import { isProblem } from '~/api/problem';
import type { MigrationProfile } from '~/api/schema';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { Sentence } from '~/shared/ui/Sentence';
import { encryptions, faults, pasted, sourceHints, type Draft } from '../model';

interface Props {
  engine: string;
  /** Missing until the catalogue has loaded. */
  profile?: MigrationProfile;
  draft: Draft;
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
  const [form, setDraft] = useState(draft);
  const [tried, setTried] = useState(false);
  const fieldErrors = tried ? faults(form, needsDatabase, hints) : {};
  const problem = isProblem(error) ? error : undefined;
  const change = (more: Partial<Draft>) => setDraft((before) => ({ ...before, ...more }));
  // The props that the text fields share. A field shows the form's own error, or else the server's.
  const fieldProps = (name: 'host' | 'port' | 'database' | 'user' | 'options') => ({
    value: form[name],
    error: fieldErrors[name] ?? (problem?.field === name ? problem.detail : undefined),
    autoComplete: 'off',
    spellCheck: false,
  });
  const submit = (event: FormEvent) => {
    event.preventDefault();
    setTried(true);
    if (Object.keys(faults(form, needsDatabase, hints)).length === 0) onCheck(form);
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
          onChange={(e) =>
            change(pasted(e.currentTarget.value, profile) ?? { host: e.currentTarget.value })
          }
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
            label="Password"
            value={form.password}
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
          label="Encryption"
          data={[...encryptions]}
          value={form.tls}
          onChange={(e) => change({ tls: e.currentTarget.value as Draft['tls'] })}
        />
        {form.tls === 'verify' ? (
          <Textarea
            label="CA certificate"
            description="In PEM format. Leave empty to use the CA certificates installed on the host of the primary."
            value={form.ca}
            onChange={(e) => change({ ca: e.currentTarget.value })}
            autosize
            minRows={1}
            maxRows={6}
            spellCheck={false}
          />
        ) : null}
        {fields}
        {/* Only the engines with named databases are copied with dump tools. */}
        {needsDatabase ? (
          <Checkbox
            label="Continue even if the dump and restore tools on the host of the primary have known vulnerabilities. Use this only if you trust the source server."
            checked={form.trusted}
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
        <DialogFooter
          error={
            problem?.field &&
            ['host', 'port', 'database', 'user', 'options'].includes(problem.field)
              ? undefined
              : error
          }
        >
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
