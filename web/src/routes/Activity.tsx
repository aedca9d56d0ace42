import { ActivityPage } from '~/features/workload/ui/ActivityPage';

export function Activity() {
  return <ActivityPage />;
}
