import { useNavigate, useRouter, useSearch } from '@tanstack/react-router';
import { useEffect, useEffectEvent } from 'react';
import { onSessionChange } from '~/api/session';
import { SignInForm } from '~/features/auth';
import { WithSso } from '~/features/sso';
import { useTitle } from '~/shared/lib/title';
import { Door } from './Door';

/** The sign-in page. After the sign-in, it goes to `next`, the page that the user had asked for, or else to the start page. */
export function SignIn() {
  useTitle('Sign in');
  const { next } = useSearch({ from: '/sign-in' });
  const navigate = useNavigate();
  const router = useRouter();
  const done = () => {
    if (next) router.history.push(next);
    else void navigate({ to: '/' });
  };
  // The tabs of a browser share one session, so a sign-in in another tab leaves this page too.
  const onSignInElsewhere = useEffectEvent(done);
  useEffect(() => {
    return onSessionChange((what) => what === 'in' && onSignInElsewhere());
  }, []);
  return (
    <Door title="Sign in">
      <WithSso next={next}>
        <SignInForm onDone={done} />
      </WithSso>
    </Door>
  );
}
