import { ChangesPage } from '~/features/changes/ui/ChangesPage';

export function Changes() {
  return <ChangesPage />;
}
