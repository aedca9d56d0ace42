import { useQuery } from '@tanstack/react-query';
import { Sentence } from '~/shared/ui/Sentence';
import { offsiteStoragesQuery } from '../queries';

/** Warns if the project has an off-site storage, and none is chosen. */
export function NoOffsiteWarning({
  project,
  chosen,
}: {
  project: string;
  chosen: readonly string[];
}) {
  const { data: offsite = [] } = useQuery(offsiteStoragesQuery(project));
  if (offsite.length === 0 || chosen.length === 0 || chosen.some((name) => offsite.includes(name)))
    return null;
  return (
    <Sentence tone="warn">
      No off-site storage is chosen. If this machine is lost, these backups are lost too.
    </Sentence>
  );
}
