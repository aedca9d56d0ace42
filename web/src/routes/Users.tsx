import { UsersPage } from '~/features/users/ui/UsersPage';

export function Users() {
  return <UsersPage />;
}
