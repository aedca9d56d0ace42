import { FinishSignIn } from '~/features/sso/ui/FinishSignIn';
import { useTitle } from '~/shared/lib/title';
import { Door } from './Door';

/** The redirect URI: the identity provider sends the browser here. */
export function SsoCallback() {
  useTitle('Sign in');
  return (
    <Door title="Sign in">
      <FinishSignIn />
    </Door>
  );
}
