import { useState } from 'react';
import { Select } from '@mantine/core';
import { useInfiniteQuery, useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { Backup } from '~/api/schema';
import { storageNamesQuery, useEngine } from '~/features/clusters';
import { useDraft } from '~/shared/lib/draft';
import { bytes } from '~/shared/lib/bytes';
import { useClock } from '~/shared/lib/clock';
import { serverNow } from '~/shared/lib/now';
import { moment, parse } from '~/shared/lib/time';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { copiesGoing, placesOf, whatIsLeft } from '../model';
import {
  backupPlanQuery,
  backupsOfQuery,
  downloadAddress,
  useBackupAct,
  type BackupVerb,
} from '../queries';
import { BrowseBackup } from './BrowseBackup';
import { RestoreSteps, StepsDialog } from './StepsDialog';

/** An action that the user has chosen for a backup. `drill` is a restore test, and `steps` shows the steps of a manual restore. */
export interface BackupAsk {
  verb: BackupVerb | 'download' | 'browse' | 'steps';
  backup: Backup;
}

interface Props {
  project: string;
  asked: BackupAsk;
  onClose: () => void;
}

/** Shows the dialog that belongs to the chosen action. */
export function BackupDialog({ asked, ...rest }: Props) {
  if (asked.verb === 'steps') {
    return (
      <StepsDialog cluster={asked.backup.cluster} onClose={rest.onClose}>
        <RestoreSteps project={rest.project} backup={asked.backup} onDone={rest.onClose} />
      </StepsDialog>
    );
  }
  if (asked.verb === 'browse')
    return (
      <BrowseBackup
        project={rest.project}
        backup={{
          cluster: asked.backup.cluster,
          engine: asked.backup.engine,
          when: { backup: asked.backup.id },
        }}
        onClose={rest.onClose}
      />
    );
  return asked.verb === 'download' ? (
    <DownloadDialog {...rest} backup={asked.backup} />
  ) : (
    <VerbDialog {...rest} backup={asked.backup} verb={asked.verb} />
  );
}

const words: Record<BackupVerb, { title: string; action: string; says: (b: Backup) => string }> = {
  drill: {
    title: 'Test a restore of the backup of',
    action: 'Test restore',
    says: () =>
      'The backup will be restored to a temporary instance, started, checked and removed. The cluster is not affected.',
  },
  verify: {
    title: 'Verify the backup of',
    action: 'Verify again',
    says: () => 'Every copy will be read again and compared with what was written.',
  },
  copy: {
    title: 'Copy the backup of',
    action: 'Copy',
    says: () =>
      'The copy is made from a good copy, read back and checked. The cluster is not affected.',
  },
  delete: {
    title: 'Delete the backup of',
    action: 'Delete backup',
    says: (b) =>
      `The backup will be deleted from ${placesOf(b).length === 1 ? 'its storage' : `all ${placesOf(b).length} storages`}.`,
  },
};

/** Shows the plan of an operation on a backup, and starts it. If the backup has changed since the plan (412), it loads the plan again. */
function VerbDialog({
  project,
  backup,
  verb,
  onClose,
}: Omit<Props, 'asked'> & { backup: Backup; verb: BackupVerb }) {
  const [storage, setStorage] = useDraft(`${verb}-${backup.id}-storage`, '');
  const act = { project, id: backup.id, verb, storage };
  const { data, error, isFetching, refetch } = useQuery(backupPlanQuery(act));
  const { data: storages } = useQuery(storageNamesQuery(project));
  // The table behind the dialog may be filtered, or hold few backups of this cluster.
  const others = useInfiniteQuery({
    ...backupsOfQuery(project, backup.cluster_id ?? backup.cluster),
    enabled: verb === 'delete',
  });
  const remainingText = others.isPending
    ? ''
    : whatIsLeft(
        backup,
        others.data?.pages.flatMap((p) => p.items) ?? [],
        !others.data || others.hasNextPage,
      );
  const run = useBackupAct(act);
  const [key] = useState(newIdempotencyKey);
  const clock = useClock();
  const at = parse(backup.created_at);
  const { title, action, says } = words[verb];
  const storagesWithoutCopy = (storages ?? []).filter(
    (s) =>
      !backup.copies.some(
        (c) => c.storage === s && (c.status === 'completed' || c.status === 'deleting'),
      ),
  );
  const needsStorage = verb === 'copy' && !storage;
  const hasNoTarget = verb === 'copy' && storages && storagesWithoutCopy.length === 0;
  const whyBlocked = () => {
    if (hasNoTarget) return 'Every storage already has a copy.';
    if (needsStorage) return 'Choose a storage.';
    if (error) return error.message;
    return data && !others.isLoading ? undefined : 'Checking what will change…';
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${title} ${at === undefined ? backup.id : moment(at, serverNow(), clock)}`}
      action={action}
      typed={verb === 'delete' ? backup.cluster : undefined}
      danger={verb === 'delete'}
      busy={run.isPending}
      error={run.error}
      blocked={whyBlocked()}
      focus={verb === 'delete' ? 'cancel' : 'action'}
      onConfirm={() =>
        run.mutate(
          { key, tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      <p style={{ margin: 0 }}>
        {says(backup)} {verb === 'delete' ? remainingText : ''}
      </p>
      {hasNoTarget ? (
        <Sentence tone="idle">
          Every storage already has a copy of this backup.{' '}
          {copiesGoing(backup)
            ? 'To keep a copy that is being removed, choose “Keep copies” in the backup’s menu.'
            : 'To make another copy, add a storage.'}
        </Sentence>
      ) : verb === 'copy' ? (
        <Select
          label="Storage"
          placeholder="Choose a storage"
          data={storagesWithoutCopy}
          value={storage || null}
          onChange={(next) => setStorage(next ?? '')}
          allowDeselect={false}
        />
      ) : null}
      {needsStorage ? null : isFetching && !data ? (
        <Waiting />
      ) : data ? (
        <PlanText plan={data.plan} summary={false} />
      ) : (
        <ActError error={error} />
      )}
    </ConfirmDialog>
  );
}

/** Warns that the file is not encrypted, and then starts the download. */
function DownloadDialog({
  project,
  backup: b,
  onClose,
}: Omit<Props, 'asked'> & { backup: Backup }) {
  const what = useEngine(project, b)?.download ?? 'one file';
  const download = () => {
    location.assign(downloadAddress(project, b.id));
    onClose();
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Download a backup of ${b.cluster}`}
      action="Download unencrypted file"
      danger
      onConfirm={download}
    >
      <Sentence tone="warn" banner>
        This file is not encrypted: anyone who has it can read the data.
      </Sentence>
      <p style={{ margin: 0 }}>
        You get {what}
        {b.data_bytes ? ` (${bytes(b.data_bytes)} of data)` : ''}. The download is recorded in the
        audit log.
      </p>
    </ConfirmDialog>
  );
}
