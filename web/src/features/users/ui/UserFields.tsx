import { useState } from 'react';
import { Checkbox, NumberInput, Radio, Stack, Textarea, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { DbAccess } from '~/api/schema';
import { clusterQuery, useEngine } from '~/features/clusters';
import { secondsOf } from '~/shared/lib/amounts';
import { AmountInput } from '~/shared/ui/AmountInput';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { accessTitle, INCOMPLETE_TIME, type UserForm } from '../model';
import { databasesQuery, type Place } from '../queries';
import type { Scope } from '../scopes';

/** Props that turn off the browser's completion and correction in a text field. */
export const plain = { autoComplete: 'off', autoCapitalize: 'off', spellCheck: false };

interface Props extends Place {
  scope: Scope;
  form: UserForm;
  error?: unknown;
  onChange: (form: UserForm) => void;
}

/**
 * The fields for a database user's rights and limits. Depending on the engine's `scope`, the user is limited by key patterns, by checkboxes
 * for the databases, or by typed names. A replication user cannot be limited in this way.
 */
export function UserFields({ project, cluster, scope, form, error, onChange }: Props) {
  const engine = useQuery(clusterQuery(project, cluster)).data?.engine ?? '';
  const listsDatabases =
    useEngine(project, { engine })?.capabilities.includes('databases') ?? false;
  const { data: known = [] } = useQuery({
    ...databasesQuery(project, cluster),
    enabled: listsDatabases,
  });
  const hasBinaryLog = ['mariadb', 'mysql'].includes(engine);
  const hasKeys = scope.field === 'keys';
  // A user can be limited to a database that was deleted since.
  const databases = [...new Set([...known.map((database) => database.name), ...form.databases])];
  const set = (changed: Partial<UserForm>) => onChange({ ...form, ...changed });
  const [firstExpiry] = useState(form.expires);
  // A partly filled input fires no change, so it is also read after each key and when it is left.
  const readExpiry = ({ currentTarget: input }: { currentTarget: HTMLInputElement }) =>
    set({ expires: input.validity.badInput ? INCOMPLETE_TIME : input.value });
  return (
    <>
      <Radio.Group
        label="Access"
        description={
          form.keepsGrants
            ? 'This user keeps the grants of its source until you choose an access level.'
            : undefined
        }
        value={form.keepsGrants ? '' : form.access}
        onChange={(next) => set({ access: next as DbAccess, keepsGrants: false })}
      >
        <Stack gap="xs" mt={4}>
          {Object.entries(scope.levels).map(([value, description]) => (
            <Radio key={value} value={value} label={accessTitle(value)} description={description} />
          ))}
        </Stack>
      </Radio.Group>
      {hasBinaryLog && !form.keepsGrants && form.access === 'owner' ? (
        <Checkbox
          label="Also read the binary log"
          description="Tools such as gh-ost need this. The log has the changes of all databases."
          checked={form.binaryLog}
          onChange={(event) => set({ binaryLog: event.currentTarget.checked })}
        />
      ) : null}
      {form.keepsGrants ? null : form.access === 'replication' ? (
        hasKeys ? null : (
          <Sentence tone="idle">
            The first replication user may need settings that take effect after a restart. The
            cluster is not restarted until you ask for it.
          </Sentence>
        )
      ) : hasKeys ? (
        <TextInput
          {...scope.input}
          description={`Separated by spaces or commas. Leave empty for all ${scope.things}.`}
          value={form.patterns}
          error={errorAt(error, 'keys')}
          onChange={(event) => set({ patterns: event.currentTarget.value })}
          {...plain}
        />
      ) : listsDatabases ? (
        <Checkbox.Group
          label={`Limit to ${scope.things}`}
          description="If you select none, the user can use all of them, including those created later."
          value={form.databases}
          onChange={(next) => set({ databases: next })}
        >
          <Stack gap="xs" mt={8}>
            {databases.map((name) => (
              <Checkbox key={name} value={name} label={name} />
            ))}
          </Stack>
        </Checkbox.Group>
      ) : (
        <Textarea
          {...scope.input}
          description={`One on each line. Leave empty for all ${scope.things}.`}
          autosize
          minRows={2}
          value={form.databases.join('\n')}
          error={errorAt(error, 'databases')}
          onChange={(event) => set({ databases: event.currentTarget.value.split('\n') })}
          {...plain}
        />
      )}
      {scope.hasLimits ? (
        <>
          <NumberInput
            label="Connection limit"
            description="For each node. Leave empty for no limit."
            min={1}
            allowDecimal={false}
            clampBehavior="none"
            hideControls
            value={form.connections}
            error={errorAt(error, 'connection_limit')}
            onChange={(connections) => set({ connections })}
          />
          <AmountInput
            label="Statement timeout in seconds"
            description={
              engine === 'mysql'
                ? 'Leave empty. MySQL cannot set a timeout for one user.'
                : 'Leave empty for no timeout.'
            }
            read={secondsOf}
            value={form.timeoutSeconds}
            error={errorAt(error, 'statement_timeout_ms')}
            onChange={(timeoutSeconds) => set({ timeoutSeconds })}
          />
        </>
      ) : null}
      <TextInput
        type="datetime-local"
        label="Expires"
        description="The user is disabled at this time, in your time zone. Leave empty for never."
        defaultValue={firstExpiry}
        error={errorAt(error, 'expires')}
        onChange={readExpiry}
        onKeyUp={readExpiry}
        onBlur={readExpiry}
      />
    </>
  );
}
