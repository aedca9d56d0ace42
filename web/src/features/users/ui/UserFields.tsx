import { Checkbox, NumberInput, Radio, Stack, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { DbAccess } from '~/api/schema';
import { clusterQuery } from '~/features/clusters';
import { secondsOf } from '~/shared/lib/amounts';
import { AmountInput } from '~/shared/ui/AmountInput';
import { Sentence } from '~/shared/ui/Sentence';
import { accesses, type UserForm } from '../model';
import { databasesQuery, type Place } from '../queries';

export const plain = { autoComplete: 'off', autoCapitalize: 'off', spellCheck: false };

interface Props extends Place {
  hasKeys: boolean;
  form: UserForm;
  onChange: (form: UserForm) => void;
}

/** The rights and limits of a user. */
export function UserFields({ project, cluster, hasKeys, form, onChange }: Props) {
  const { data: known = [] } = useQuery({ ...databasesQuery(project, cluster), enabled: !hasKeys });
  const engine = useQuery(clusterQuery(project, cluster)).data?.engine;
  // A user can be limited to a database that was deleted since.
  const databases = [...new Set([...known.map((database) => database.name), ...form.databases])];
  const set = (changed: Partial<UserForm>) => onChange({ ...form, ...changed });
  return (
    <>
      <Radio.Group label="Access" value={form.access} onChange={(next) => set({ access: next as DbAccess })}>
        <Stack gap="xs" mt={4}>
          {Object.entries(accesses).map(([value, { title, tables, keys }]) => (
            <Radio key={value} value={value} label={title} description={hasKeys ? keys : tables} />
          ))}
        </Stack>
      </Radio.Group>
      {form.access === 'replication' ? (
        hasKeys ? null : <Sentence tone="idle">The first replication user may need settings that take effect after a restart. The cluster is not restarted until you ask for it.</Sentence>
      ) : hasKeys ? (
        <TextInput label="Key patterns" description="Separated by spaces. Leave empty for all keys." placeholder="session:* cache:*" value={form.patterns} onChange={(event) => set({ patterns: event.currentTarget.value })} {...plain} />
      ) : (
        <Checkbox.Group label="Limit to databases" description="If you select no database, the user can use all of them, including those created later." value={form.databases} onChange={(next) => set({ databases: next })}>
          <Stack gap="xs" mt={8}>
            {databases.map((name) => (
              <Checkbox key={name} value={name} label={name} />
            ))}
          </Stack>
        </Checkbox.Group>
      )}
      {hasKeys ? null : (
        <>
          <NumberInput label="Connection limit" description="For each node. Leave empty for no limit." min={1} allowDecimal={false} allowNegative={false} hideControls value={form.connections} onChange={(connections) => set({ connections })} />
          <AmountInput label="Statement timeout in seconds" description={engine === 'mysql' ? 'Leave empty. MySQL cannot set a timeout for one user.' : 'Leave empty for no timeout.'} read={secondsOf} value={form.timeoutSeconds} onChange={(timeoutSeconds) => set({ timeoutSeconds })} />
        </>
      )}
    </>
  );
}
