import { LogsPage } from '~/features/logs/ui/LogsPage';

export function Logs() {
  return <LogsPage />;
}
