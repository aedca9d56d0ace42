import { DatabasesPage } from '~/features/users/ui/DatabasesPage';

export function Databases() {
  return <DatabasesPage />;
}
