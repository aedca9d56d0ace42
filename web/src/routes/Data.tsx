import { DataPage } from '~/features/data/ui/DataPage';

export function Data() {
  return <DataPage />;
}
