import { HostsPage } from '~/features/hosts/ui/HostsPage';

export function Hosts() {
  return <HostsPage />;
}
