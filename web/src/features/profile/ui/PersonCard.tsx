import { useState } from 'react';
import { Card, PasswordInput, Stack, TextInput } from '@mantine/core';
import { useDraft } from '~/shared/lib/draft';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { usePatchMe } from '../queries';
import classes from './Profile.module.css';

/** Edits the name and the e-mail address. Users sign in with the address, so changing it needs the password. */
export function PersonCard({ me }: { me: { name: string; email?: string | null } }) {
  const [name, setName] = useDraft('account-name', me.name);
  const [email, setEmail] = useDraft('account-email', me.email ?? '');
  const [password, setPassword] = useState('');
  const act = usePatchMe();
  const moved = email.trim() !== (me.email ?? '');
  const changed = name.trim() !== me.name || moved;

  const save = () =>
    act.mutate(
      {
        ...(name.trim() === me.name ? {} : { name: name.trim() }),
        ...(moved ? { email: email.trim(), password } : {}),
      },
      { onSuccess: () => setPassword('') },
    );
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Account">
      <h2 className={classes.title}>Account</h2>
      <form
        onSubmit={(e) => {
          e.preventDefault();
          if (changed) save();
        }}
      >
        <Stack gap="md">
          <TextInput
            label="Name"
            value={name}
            onChange={(e) => setName(e.currentTarget.value)}
            error={errorAt(act.error, 'name')}
            autoComplete="name"
          />
          <TextInput
            label="E-mail"
            type="email"
            value={email}
            onChange={(e) => setEmail(e.currentTarget.value)}
            error={errorAt(act.error, 'email')}
            autoComplete="email"
          />
          {moved ? (
            <PasswordInput
              label="Password"
              description="Required to change your e-mail address"
              value={password}
              onChange={(e) => setPassword(e.currentTarget.value)}
              error={errorAt(act.error, 'password')}
              autoComplete="current-password"
              visibilityToggleButtonProps={{ 'aria-label': 'Show password', tabIndex: 0 }}
            />
          ) : null}
          <ActError error={act.error} />
          {act.isSuccess && !changed ? <Sentence tone="good">Saved.</Sentence> : null}
          <ActButton
            type="submit"
            variant="default"
            loading={act.isPending}
            disabled={!changed}
            style={{ alignSelf: 'flex-start' }}
          >
            Apply
          </ActButton>
        </Stack>
      </form>
    </Card>
  );
}
