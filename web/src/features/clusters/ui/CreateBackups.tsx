import { Group, MultiSelect, Select, Switch } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { timeZone } from '~/features/maintenance';
import { errorAt } from '~/shared/ui/FieldError';
import { Sentence } from '~/shared/ui/Sentence';
import { canPitr, hourText, type Options } from '../create';
import { storageNamesQuery, unhealthyStoragesQuery } from '../queries';
import type { Part } from './createParts';
import { NoOffsiteWarning } from './NoOffsiteWarning';

const times = Array.from({ length: 24 }, (_, hour) => hourText(hour));

/** The fields for the time and the storages of backups, and for point-in-time recovery. */
export function CreateBackups({
  project,
  options,
  error,
  choice,
  change,
}: Part & { project: string; options: Options; error: unknown }) {
  const { data: storages } = useQuery(storageNamesQuery(project));
  return (
    <>
      <Group gap="sm" align="flex-start">
        <Select
          label="Daily backup at"
          description={timeZone()}
          data={times}
          value={options.backupTime ?? null}
          onChange={(time) => change({ hour: time ? times.indexOf(time) : undefined })}
          allowDeselect={false}
          w={180}
        />
        <MultiSelect
          label="Backup storage"
          description="You can add more backup times and storages later."
          data={storages ?? []}
          value={[...(options.storages ?? [])]}
          error={errorAt(error, 'storages')}
          onChange={(next) => change({ storages: next.length > 0 ? next : undefined })}
          flex={1}
          miw={220}
        />
      </Group>
      {canPitr(choice) ? (
        <Switch
          label="Point-in-time recovery (PITR)"
          description={
            options.pitr
              ? 'You can restore to any second between backups.'
              : 'You can restore only to the time of a backup.'
          }
          checked={options.pitr ?? false}
          onChange={(e) => change({ pitr: e.currentTarget.checked })}
        />
      ) : null}
    </>
  );
}

/** Warns if none of the chosen storages is off-site, or if one of them fails. */
export function StorageWarnings({
  project,
  storages,
}: {
  project: string;
  storages: readonly string[];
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
