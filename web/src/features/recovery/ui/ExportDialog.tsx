import { useState } from 'react';
import { Button, Checkbox, Group } from '@mantine/core';
import { IconDownload } from '@tabler/icons-react';
import type { RecoveryKit } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { plainText } from '~/shared/lib/messages';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Sentence } from '~/shared/ui/Sentence';
import { useExportKey, useExportKit } from '../queries';
import { KeyShown, save } from './KeyShown';

/** Exports the project's recovery key, either alone or as the project kit, which also has the storages' addresses and credentials. */
export function ExportDialog({ project, onClose }: { project: string; onClose: () => void }) {
  // The kit is the default, as the key alone does not say where the backups are after the loss of this machine.
  const [whole, setWhole] = useState(true);
  const key = useExportKey(project);
  const kit = useExportKit(project);
  const act = whole ? kit : key;
  if (kit.data) return <KitShown project={project} kit={kit.data} onClose={onClose} />;
  if (key.data) {
    return (
      <ConfirmDialog
        opened
        onClose={onClose}
        title={`Recovery key of ${project}`}
        action="I have saved it"
        onConfirm={onClose}
        result
      >
        <KeyShown project={project} name="default" value={key.data.key} />
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Export the project kit"
      action="Export"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate()}
    >
      <p style={{ margin: 0 }}>
        Anyone with this file and access to a storage can read every backup of the project {project}
        . The key is shown once. The export is recorded in the audit log.
      </p>
      <Checkbox
        label="Include storage addresses and credentials"
        description="The file alone then gives access to the backups. Without them, you get only the recovery key, which restic takes as its password"
        checked={whole}
        onChange={(e) => setWhole(e.currentTarget.checked)}
      />
    </ConfirmDialog>
  );
}

function KitShown({
  project,
  kit,
  onClose,
}: {
  project: string;
  kit: RecoveryKit;
  onClose: () => void;
}) {
  const unread = kit.borg.filter((b) => b.error);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Project kit of ${project}`}
      action="I have saved it"
      onConfirm={onClose}
      result
    >
      <Sentence tone="warn" banner>
        Anyone with this file can read every backup of the project {project} and sign in to{' '}
        {count(kit.storages.length, 'storage')}. Keep it on another machine.
      </Sentence>
      {unread.map((b) => (
        <Sentence key={b.repository} tone="bad">
          Could not get the key for {b.repository}: {plainText(b.error ?? '')}
        </Sentence>
      ))}
      <Group>
        <Button
          variant="default"
          leftSection={<IconDownload size={16} stroke={1.75} />}
          onClick={() => save(JSON.stringify(kit, null, 2), `${project}.kit`)}
        >
          Download project kit
        </Button>
      </Group>
    </ConfirmDialog>
  );
}
