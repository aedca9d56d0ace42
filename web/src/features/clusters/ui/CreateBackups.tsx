import { Group, MultiSelect, Select, Switch } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Sentence } from '~/shared/ui/Sentence';
import { canPitr, hourText, type Kept } from '../create';
import { storageNamesQuery, unhealthyStoragesQuery } from '../queries';
import type { Part } from './createParts';
import { NoOffsiteWarning } from './NoOffsiteWarning';

const hours = Array.from({ length: 24 }, (_, hour) => ({
  value: String(hour),
  label: hourText(hour),
}));

/** When and where it is backed up, and whether any second can be restored. */
export function CreateBackups({
  project,
  kept,
  choice,
  change,
}: Part & { project: string; kept: Kept }) {
  const { data: storages } = useQuery(storageNamesQuery(project));
  return (
    <>
      <Group gap="sm" align="flex-start">
        <Select
          label="Daily backup at"
          description={kept.zone}
          data={hours}
          value={String(kept.hour)}
          onChange={(hour) => change({ hour: Number(hour) })}
          allowDeselect={false}
          w={180}
        />
        <MultiSelect
          label="Backup storage"
          description="You can add more backup times and storages later."
          data={storages ?? []}
          value={[...kept.storages]}
          onChange={(next) => change({ storages: next.length > 0 ? next : undefined })}
          flex={1}
          miw={220}
        />
      </Group>
      {canPitr(choice) ? (
        <Switch
          label="Point-in-time recovery (PITR)"
          description={
            kept.pitr
              ? 'You can restore to any second of the last 7 days.'
              : 'You can restore only to the time of a backup.'
          }
          checked={kept.pitr}
          onChange={(e) => change({ pitr: e.currentTarget.checked ? undefined : false })}
        />
      ) : null}
    </>
  );
}

/** What is wrong with the storages that are chosen for the backups. */
export function StorageWarnings({
  project,
  storages,
}: {
  project: string;
  storages: Kept['storages'];
}) {
  const { data: unhealthy } = useQuery(unhealthyStoragesQuery(project));
  const failing = storages.filter((name) => unhealthy?.includes(name));
  return (
    <>
      <NoOffsiteWarning project={project} chosen={storages} />
      {failing.length > 0 ? (
        <Sentence tone="warn">
          {failing.join(', ')}: the last check of this storage failed. You can create the cluster,
          but it is not backed up there until the storage works.
        </Sentence>
      ) : null}
    </>
  );
}
