import { useState } from 'react';
import { Button, PasswordInput, Stack, TextInput } from '@mantine/core';
import { isProblem } from '~/api/problem';
import { useNow } from '~/shared/lib/now';
import { ActError } from '~/shared/ui/ErrorCard';
import { Sentence } from '~/shared/ui/Sentence';
import { useSetUpAtSignIn, useSignIn } from '../queries';
import { CodeInput, SetupDetails } from './SecondFactorFields';

/** Which of both was wrong is never said. */
export function words(error: unknown, wait: number): unknown {
  if (isProblem(error, 401)) return new Error('User name or password is wrong.');
  if (isProblem(error, 429) && wait > 0) return new Error(`Too many attempts. Try again in ${wait} s.`);
  if (isProblem(error, 429)) return undefined;
  return error;
}

/** Seconds until another try counts. */
export function useWait(error: unknown): number {
  const waits = isProblem(error, 429);
  const now = useNow(waits ? 1000 : 3_600_000);
  return waits ? Math.max(0, Math.ceil((error.at + (error.retryAfter ?? 60) * 1000 - now) / 1000)) : 0;
}

/** Refusals that are about the second factor, and leave the password as it is. */
const ABOUT_THE_CODE = new Set(['wrong_code', 'code_used', 'too_many_codes']);

export function SignInForm({ onDone }: { onDone: () => void }) {
  const [user, setUser] = useState('');
  const [password, setPassword] = useState('');
  const [code, setCode] = useState('');
  const [asksCode, setAsksCode] = useState(false);
  const signIn = useSignIn();
  const setUp = useSetUpAtSignIn();
  const error = signIn.error ?? setUp.error;
  const aboutTheCode = isProblem(error) && ABOUT_THE_CODE.has(error.code);
  // A recovery code works while other codes have to wait.
  const wait = useWait(aboutTheCode ? undefined : error);
  const busy = signIn.isPending || setUp.isPending;
  const second = asksCode || setUp.data !== undefined;
  const startAgain = () => {
    setPassword('');
    setAsksCode(false);
    setUp.reset();
  };
  const refused = (refusal: unknown) => {
    const why = isProblem(refusal) ? refusal.code : '';
    setCode('');
    if (why === 'code_needed') {
      signIn.reset();
      setAsksCode(true);
    } else if (why === 'second_factor_required') {
      signIn.reset();
      setUp.mutate({ user, password });
    } else if (!second || why === 'wrong_password' || why === 'setup_expired') {
      startAgain();
    }
  };
  const back = () => {
    signIn.reset();
    startAgain();
  };
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        if (!busy && wait === 0) signIn.mutate({ user, password, ...(second ? { code } : {}) }, { onSuccess: onDone, onError: refused });
      }}
    >
      <Stack gap="md">
        {setUp.data ? (
          <>
            <Sentence tone="idle">An administrator requires a second factor. Set it up to sign in.</Sentence>
            <SetupDetails setup={setUp.data} />
          </>
        ) : null}
        {second ? (
          <CodeInput value={code} onChange={setCode} first={!asksCode} autoFocus={asksCode} />
        ) : (
          <>
            <TextInput label="E-mail or user name" name="username" autoComplete="username" value={user} onChange={(e) => setUser(e.currentTarget.value)} required withAsterisk={false} autoFocus />
            <PasswordInput
              label="Password"
              name="password"
              autoComplete="current-password"
              value={password}
              onChange={(e) => setPassword(e.currentTarget.value)}
              required
              withAsterisk={false}
              visibilityToggleButtonProps={{ 'aria-label': 'Show password', tabIndex: 0 }}
            />
          </>
        )}
        <ActError error={aboutTheCode ? error : words(error, wait)} />
        <Button type="submit" loading={busy} fullWidth>
          Sign in
        </Button>
        {second ? (
          <Button variant="subtle" onClick={back} fullWidth>
            Back
          </Button>
        ) : null}
      </Stack>
    </form>
  );
}
