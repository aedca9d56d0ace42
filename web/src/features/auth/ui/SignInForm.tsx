import { useState } from 'react';
import { Button, PasswordInput, Stack, TextInput } from '@mantine/core';
import { isProblem } from '~/api/problem';
import { useNow } from '~/shared/lib/now';
import { ActError } from '~/shared/ui/ErrorCard';
import { Sentence } from '~/shared/ui/Sentence';
import { useSetUpAtSignIn, useSignIn } from '../queries';
import { CodeInput, SetupDetails } from './SecondFactorFields';

/**
 * Returns the error to show for a failed sign-in. It never says whether the name or the password was wrong. After too many attempts
 * it shows the remaining `wait` in seconds, and nothing once that is over.
 */
export function words(error: unknown, wait: number): unknown {
  if (isProblem(error, 401)) return new Error('User name or password is wrong.');
  if (isProblem(error, 429) && wait > 0)
    return new Error(`Too many attempts. Try again in ${wait} s.`);
  if (isProblem(error, 429)) return undefined;
  return error;
}

/** Returns the seconds until the server accepts another attempt after a 429, or else 0. It renders again each second meanwhile. */
export function useWait(error: unknown): number {
  const waits = isProblem(error, 429);
  const now = useNow(waits ? 1000 : 3_600_000);
  return waits
    ? Math.max(0, Math.ceil((error.at + (error.retryAfter ?? 60) * 1000 - now) / 1000))
    : 0;
}

/** The error codes that are about the second factor. The password was right, so it need not be entered again. */
const ABOUT_THE_CODE = new Set(['wrong_code', 'code_used', 'too_many_codes']);

/**
 * Asks for the user name and password. If the server then demands a second factor, it asks for the code, and first shows the setup
 * to a user who has none yet.
 */
export function SignInForm({ onDone }: { onDone: () => void }) {
  const [user, setUser] = useState('');
  const [password, setPassword] = useState('');
  const [code, setCode] = useState('');
  const [asksCode, setAsksCode] = useState(false);
  const signIn = useSignIn();
  const setUp = useSetUpAtSignIn();
  const error = signIn.error ?? setUp.error;
  const aboutTheCode = isProblem(error) && ABOUT_THE_CODE.has(error.code);
  // Too many wrong codes do not block the form, because a recovery code still works then.
  const wait = useWait(aboutTheCode ? undefined : error);
  const busy = signIn.isPending || setUp.isPending;
  const showsCodeStep = asksCode || setUp.data !== undefined;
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
    } else if (!showsCodeStep || why === 'wrong_password' || why === 'setup_expired') {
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
        if (!busy && wait === 0)
          signIn.mutate(
            { user, password, ...(showsCodeStep ? { code } : {}) },
            { onSuccess: onDone, onError: refused },
          );
      }}
    >
      <Stack gap="md">
        {setUp.data ? (
          <>
            <Sentence tone="idle">
              An administrator requires a second factor. Set it up to sign in.
            </Sentence>
            <SetupDetails setup={setUp.data} />
          </>
        ) : null}
        {showsCodeStep ? (
          <CodeInput value={code} onChange={setCode} first={!asksCode} autoFocus={asksCode} />
        ) : (
          <>
            <TextInput
              label="E-mail or user name"
              name="username"
              autoComplete="username"
              value={user}
              onChange={(e) => setUser(e.currentTarget.value)}
              required
              withAsterisk={false}
              autoFocus
            />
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
        {showsCodeStep ? (
          <Button variant="subtle" onClick={back} fullWidth>
            Back
          </Button>
        ) : null}
      </Stack>
    </form>
  );
}
