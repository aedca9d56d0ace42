import { useState } from 'react';
import { Checkbox, Radio, Stack, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newKey } from '~/api/client';
import type { DbAccess } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Sentence } from '~/shared/ui/Sentence';
import { accesses } from '../model';
import { databasesQuery, useCreateUser, type Place } from '../queries';
import { CredentialsDialog } from './CredentialsDialog';

const plain = { autoComplete: 'off', autoCapitalize: 'off', spellCheck: false };

export function CreateUserDialog({ project, cluster, hasKeys, onClose }: Place & { hasKeys: boolean; onClose: () => void }) {
  const [name, setName] = useState('');
  const [access, setAccess] = useState<DbAccess>('read-only');
  const [databases, setDatabases] = useState<string[]>([]);
  const [patterns, setPatterns] = useState('');
  const [key] = useState(newKey);
  const act = useCreateUser(project, cluster, key);
  const { data: known = [] } = useQuery({ ...databasesQuery(project, cluster), enabled: !hasKeys });
  if (act.data) return <CredentialsDialog project={project} cluster={cluster} user={act.variables.name} after={act.data.id} onClose={onClose} />;
  const replicates = access === 'replication';
  const limits = replicates ? {} : { databases, keys: patterns.split(/\s+/).filter(Boolean) };
  return (
    <ConfirmDialog opened onClose={onClose} title={`Create a user in ${cluster}`} action="Create user" busy={act.isPending} error={act.error} blocked={name.trim() ? undefined : 'Enter a name.'} onConfirm={() => act.mutate({ name: name.trim(), access, ...limits })}>
      <TextInput label="Name" data-autofocus value={name} onChange={(event) => setName(event.currentTarget.value)} {...plain} />
      <Radio.Group label="Access" value={access} onChange={(next) => setAccess(next as DbAccess)}>
        <Stack gap="xs" mt={4}>
          {Object.entries(accesses).map(([value, { title, tables, keys }]) => (
            <Radio key={value} value={value} label={title} description={hasKeys ? keys : tables} />
          ))}
        </Stack>
      </Radio.Group>
      {replicates ? (
        hasKeys ? null : <Sentence tone="idle">The first replication user may need settings that take effect after a restart. The cluster is not restarted until you ask for it.</Sentence>
      ) : hasKeys ? (
        <TextInput label="Key patterns" description="Separated by spaces. Leave empty for all keys." placeholder="session:* cache:*" value={patterns} onChange={(event) => setPatterns(event.currentTarget.value)} {...plain} />
      ) : (
        <Checkbox.Group label="Limit to databases" description="Choose none for all databases, including later ones." value={databases} onChange={setDatabases}>
          <Stack gap="xs" mt={8}>
            {known.map((database) => (
              <Checkbox key={database.name} value={database.name} label={database.name} />
            ))}
          </Stack>
        </Checkbox.Group>
      )}
    </ConfirmDialog>
  );
}
