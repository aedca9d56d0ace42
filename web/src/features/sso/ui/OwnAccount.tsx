import { useState } from 'react';
import { Group, PasswordInput, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { CodeInput } from '~/features/auth';
import { secondFactorQuery } from '~/features/profile';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { linkQuery, offerQuery, useStartLink } from '../queries';
import { Section } from './Section';

export function OwnAccount() {
  const link = useQuery(linkQuery);
  const name = useQuery(offerQuery).data?.name;
  const [linking, setLinking] = useState(false);
  return (
    <Section title="Your account">
      <Loaded query={link} things="your account">
        {({ linked }) => (
          <Text>
            {linked
              ? `You sign in with ${name ?? 'single sign-on'}, and have no password in Mainstay.`
              : 'You sign in with a password.'}
          </Text>
        )}
      </Loaded>
      {name && link.data?.linked === false ? (
        <Group>
          <ActButton variant="default" onClick={() => setLinking(true)}>
            Link to {name}
          </ActButton>
        </Group>
      ) : null}
      {name && linking ? <LinkDialog name={name} onClose={() => setLinking(false)} /> : null}
    </Section>
  );
}

function LinkDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const [password, setPassword] = useState('');
  const [code, setCode] = useState('');
  const factor = useQuery(secondFactorQuery);
  const act = useStartLink();
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Link your account to ${name}`}
      action="Continue"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate({ password, code })}
    >
      <Text>
        Next, you sign in at {name}. After that, your password no longer works and your other
        sessions end. You keep your roles and API tokens.
      </Text>
      <PasswordInput
        label="Current password"
        value={password}
        error={errorAt(act.error, 'password')}
        onChange={(e) => setPassword(e.currentTarget.value)}
        autoComplete="current-password"
        visibilityToggleButtonProps={{ 'aria-label': 'Show password', tabIndex: 0 }}
        data-autofocus
      />
      {factor.data?.enabled === false || factor.isPending ? null : (
        <CodeInput value={code} error={errorAt(act.error, 'code')} onChange={setCode} />
      )}
    </ConfirmDialog>
  );
}
