import { SsoPage } from '~/features/sso/ui/SsoPage';

export function Sso() {
  return <SsoPage />;
}
