import { Group, PasswordInput, Radio, Stack, Text, Textarea, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { CopyField } from '~/shared/ui/CopyField';
import { errorAt } from '~/shared/ui/FieldError';
import { Loaded } from '~/shared/ui/Loaded';
import { RowsSkeleton } from '~/shared/ui/Skeletons';
import { sshKeyQuery } from '../setup';
import type { SshDraft } from '../ssh';

const ONCE = 'Used once to add Mainstay’s key to the machine, and not stored.';

export function SshFields({
  project,
  value: d,
  error,
  onChange,
}: {
  project: string;
  value: SshDraft;
  error: unknown;
  onChange: (draft: SshDraft) => void;
}) {
  const own = useQuery(sshKeyQuery(project));
  return (
    <>
      <TextInput
        label="SSH login"
        description="USER@ADDRESS or USER@ADDRESS:PORT. The user is root, or can use sudo without a password."
        placeholder="root@192.0.2.7"
        value={d.login}
        error={errorAt(error, 'login', 'ssh.login')}
        onChange={(e) => onChange({ ...d, login: e.currentTarget.value, hostKey: undefined })}
        autoComplete="off"
        autoCapitalize="off"
        spellCheck={false}
      />
      <Radio.Group
        label="Sign in with"
        value={d.signIn}
        onChange={(signIn) => onChange({ ...d, signIn: signIn as SshDraft['signIn'] })}
      >
        <Group gap="md" mt={4}>
          <Radio value="own" label="Mainstay’s key" />
          <Radio value="key" label="Private key" />
          <Radio value="password" label="Password" />
        </Group>
      </Radio.Group>
      {d.signIn === 'key' ? (
        <Textarea
          label="Private key without a passphrase"
          description={ONCE}
          rows={3}
          value={d.key}
          error={errorAt(error, 'ssh_key', 'ssh.ssh_key')}
          onChange={(e) => onChange({ ...d, key: e.currentTarget.value })}
          autoComplete="off"
          spellCheck={false}
        />
      ) : d.signIn === 'password' ? (
        <PasswordInput
          label="Password of the user"
          description={ONCE}
          value={d.password}
          error={errorAt(error, 'password', 'ssh.password')}
          onChange={(e) => onChange({ ...d, password: e.currentTarget.value })}
          autoComplete="new-password"
        />
      ) : (
        <Stack gap="xs">
          <Text size="sm">
            Add this line to the user’s <code>~/.ssh/authorized_keys</code> on the machine.
          </Text>
          <Loaded query={own} things="Mainstay’s public key" skeleton={<RowsSkeleton rows={1} />}>
            {(key) => <CopyField value={key.public_key} what="Mainstay’s public key" />}
          </Loaded>
        </Stack>
      )}
    </>
  );
}
