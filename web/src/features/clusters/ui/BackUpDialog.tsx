import { useState } from 'react';
import { Checkbox, MultiSelect, Stack, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Cluster } from '~/api/schema';
import { CopyDays, copyBodyOf, hasUnreadableDays, type DaysOf } from '~/features/copies';
import { useDefaults } from '~/features/defaults';
import { useDraft } from '~/shared/lib/draft';
import { asSentence, withActions } from '~/shared/lib/messages';
import { storagesUnlessDefault } from '~/shared/lib/storageList';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DaysInput } from '~/shared/ui/DaysInput';
import { errorAt } from '~/shared/ui/FieldError';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { stopPlanQuery, storageNamesQuery, useBackUp } from '../queries';
import { useEngine } from './useEngine';

/** Starts a manual backup. Every field has a default, so the Enter key alone starts it. */
export function BackUpDialog({
  project,
  cluster,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}) {
  const defaults = useDefaults();
  const [description, setDescription] = useDraft(`backup-${cluster.name}-description`, '');
  const [days, setDays] = useDraft<number | string>(
    `backup-${cluster.name}-days`,
    defaults.backup_days,
  );
  const [keep, setKeep] = useDraft(`backup-${cluster.name}-keep`, false);
  const defaultStorages = cluster.storages ?? [];
  const [chosen, setChosen] = useDraft<string[] | undefined>(
    `backup-${cluster.name}-chosen`,
    undefined,
  );
  const storages = chosen ?? defaultStorages;
  const noStorage = storages.length === 0 ? 'Choose at least one storage.' : undefined;
  // The copy in a storage can be kept for fewer days than the backup.
  const [copyDays, setCopyDays] = useDraft<DaysOf>(`backup-${cluster.name}-copy-days`, {});
  const { data: storageNames } = useQuery(storageNamesQuery(project));
  const engine = useEngine(project, cluster);
  const note = engine?.backup_note;
  // Some engines back up their messages only while all nodes are stopped.
  const mayStop = cluster.status !== 'stopped' && engine?.capabilities?.includes('stopped_backups');
  const [stopNodes, setStopNodes] = useState(false);
  const stop = useQuery({ ...stopPlanQuery(project, cluster.name), enabled: stopNodes });
  const [key] = useState(newIdempotencyKey);
  const act = useBackUp(project, cluster.name);
  const hasInvalidDays = !keep && (typeof days !== 'number' || days < 1);

  const copyRetention = copyBodyOf({ places: storages, days: copyDays });
  const confirm = () =>
    act.mutate(
      {
        key,
        body: {
          description: description.trim() || undefined,
          ...(keep ? { keep: true } : { retention_days: Number(days) }),
          ...storagesUnlessDefault(storages, defaultStorages),
          ...(Object.keys(copyRetention).length > 0 ? { copy_retention: copyRetention } : {}),
          ...(stopNodes ? { stop_nodes: true } : {}),
        },
      },
      { onSuccess: onClose },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Back up ${cluster.name}`}
      action="Back up now"
      busy={act.isPending}
      error={act.error}
      blocked={
        hasInvalidDays
          ? 'Enter the number of days to keep the backup.'
          : hasUnreadableDays({ places: storages, days: copyDays })
            ? 'Enter a valid number of days for each storage, or leave its field empty.'
            : noStorage
      }
      onConfirm={confirm}
      focus="action"
    >
      <Stack gap="md">
        {note && !stopNodes ? (
          <Sentence tone={cluster.status === 'stopped' ? 'idle' : 'warn'}>
            <Message text={note} actions={engine?.backup_note_actions} />
          </Sentence>
        ) : null}
        {mayStop ? (
          <Checkbox
            label="Stop all nodes to back up messages"
            description={
              stopNodes
                ? (stop.error?.message ??
                  withActions(stop.data?.warnings, stop.data?.warning_messages)
                    .map((warning) => asSentence(warning.text, warning.actions))
                    .join(' '))
                : undefined
            }
            checked={stopNodes}
            onChange={(e) => setStopNodes(e.currentTarget.checked)}
          />
        ) : null}
        <TextInput
          label="Description"
          placeholder="before the migration"
          value={description}
          onChange={(e) => setDescription(e.currentTarget.value)}
          maxLength={200}
          error={errorAt(act.error, 'description')}
        />
        <DaysInput
          label="Keep for"
          description="In days. The last good backup is never deleted automatically"
          value={days}
          onChange={setDays}
          disabled={keep}
          error={hasInvalidDays ? 'Enter at least 1 day.' : errorAt(act.error, 'retention_days')}
        />
        <Checkbox
          label="Keep until deleted"
          checked={keep}
          onChange={(e) => setKeep(e.currentTarget.checked)}
        />
        {storageNames && storageNames.length > 1 ? (
          <MultiSelect
            label="Storages"
            data={storageNames}
            value={storages}
            onChange={setChosen}
            error={noStorage ?? errorAt(act.error, 'storages')}
            comboboxProps={{ withinPortal: true }}
          />
        ) : null}
        <CopyDays
          places={storages}
          days={copyDays}
          onChange={setCopyDays}
          refused={errorAt(act.error, 'copy_retention')}
        />
      </Stack>
    </ConfirmDialog>
  );
}
