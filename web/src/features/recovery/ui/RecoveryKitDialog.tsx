import { useState } from 'react';
import { Button, Checkbox, Group } from '@mantine/core';
import { IconDownload } from '@tabler/icons-react';
import { newIdempotencyKey } from '~/api/client';
import type { RecoveryKit } from '~/api/schema';
import { Advanced } from '~/shared/ui/Advanced';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Sentence } from '~/shared/ui/Sentence';
import { useConfirmControlPlaneKit, useExportControlPlaneKit } from '../queries';
import { save } from './KeyShown';

/** The one file that recovers everything: the key of Mainstay's own backups, and the logins of their storages. The API calls it the control-plane kit. */
export function RecoveryKitDialog({ onClose }: { onClose: () => void }) {
  const [key] = useState(newIdempotencyKey);
  const [rotate, setRotate] = useState(false);
  const act = useExportControlPlaneKit();
  if (act.data) return <KitShown kit={act.data} onClose={onClose} />;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Save the recovery kit"
      action="Continue"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate({ rotate, key })}
    >
      <p style={{ margin: 0 }}>
        This one file recovers Mainstay and all clusters on an empty machine. The export is recorded
        in the audit log.
      </p>
      <Advanced>
        <Checkbox
          label="Replace the key first"
          description="Older recovery kits no longer open the backups"
          checked={rotate}
          onChange={(e) => setRotate(e.currentTarget.checked)}
        />
      </Advanced>
    </ConfirmDialog>
  );
}

function KitShown({ kit, onClose }: { kit: RecoveryKit; onClose: () => void }) {
  const [downloaded, setDownloaded] = useState(false);
  const confirm = useConfirmControlPlaneKit();
  const download = () => {
    save(JSON.stringify(kit, null, 2), 'recovery.kit');
    setDownloaded(true);
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Recovery kit"
      action="I have saved it"
      busy={confirm.isPending}
      error={confirm.error}
      blocked={downloaded ? undefined : 'Download the kit first.'}
      onConfirm={() => confirm.mutate(kit.key, { onSuccess: onClose })}
    >
      <Sentence tone="warn" banner>
        Anyone with this file can read the secrets and backups of all projects. Keep it on another
        machine, and give it to administrators only.
      </Sentence>
      <Group>
        <Button
          variant="default"
          leftSection={<IconDownload size={16} stroke={1.75} />}
          onClick={download}
        >
          Download recovery kit
        </Button>
      </Group>
    </ConfirmDialog>
  );
}
