import { CliLoginPage } from '~/features/profile/ui/CliLoginPage';

export function CliLogin() {
  return <CliLoginPage />;
}
