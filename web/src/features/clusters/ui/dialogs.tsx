import type { Cluster } from '~/api/schema';
import { MaintenanceDialog } from '~/features/maintenance';
import { MigrateDialog } from '~/features/migrations';
import { NodeDialog, ResyncDialog } from '~/features/nodes';
import { BackUpDialog } from './BackUpDialog';
import { CopyDialog } from './CopyDialog';
import { DeleteDialog } from './DeleteDialog';
import type { Dialog } from './dialogContext';
import { NetworkDialog } from './NetworkDialog';
import { ContinueUpgradeDialog, FinalizeUpgradeDialog } from './PendingUpgradeDialogs';
import { ReleaseDialog } from './ReleaseDialog';
import { ShardsDialog } from './ShardsDialog';
import { StartEmptyDialog } from './StartEmptyDialog';
import { UndoUpgradeDialog, UpgradeDialog } from './UpgradeDialog';
import { useEngine } from './useEngine';
import { UseStorageDialog } from './UseStorageDialog';
import { VerbDialog } from './VerbDialog';

/**
 * Renders the dialog that `dialog` names. Simple confirmations, such as start and stop, share `VerbDialog`. The restore dialog is rendered
 * elsewhere.
 */
export function ClusterDialogs({
  project,
  cluster,
  dialog,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  dialog: Exclude<Dialog, { what: 'restore' }>;
  onClose: () => void;
}) {
  const common = { project, cluster, onClose };
  const migration = useEngine(project, cluster)?.migration ?? undefined;
  switch (dialog.what) {
    case 'backup':
      return <BackUpDialog {...common} />;
    case 'use-storage':
      return <UseStorageDialog {...common} storage={dialog.storage} />;
    case 'start-empty':
      return <StartEmptyDialog {...common} />;
    case 'add':
      return <NodeDialog {...common} verb="add" />;
    case 'move':
    case 'promote':
    case 'reboot':
    case 'remove':
      return <NodeDialog {...common} verb={dialog.what} node={dialog.node} />;
    case 'resize':
    case 'restart':
      return <MaintenanceDialog {...common} verb={dialog.what} />;
    case 'shards':
      return <ShardsDialog {...common} />;
    case 'resync':
      return <ResyncDialog {...common} node={dialog.node} />;
    case 'delete':
      return <DeleteDialog {...common} />;
    case 'network':
      return <NetworkDialog {...common} />;
    case 'upgrade':
      return <UpgradeDialog {...common} />;
    case 'undo-upgrade':
      return <UndoUpgradeDialog {...common} />;
    case 'continue-upgrade':
      return <ContinueUpgradeDialog {...common} />;
    case 'finalize-upgrade':
      return <FinalizeUpgradeDialog {...common} />;
    case 'release':
      return <ReleaseDialog project={project} onClose={onClose} />;
    case 'copy':
      return <CopyDialog {...common} />;
    case 'dump':
      return <MigrateDialog {...common} profile={migration} dump />;
    case 'migrate':
      return <MigrateDialog {...common} profile={migration} />;
    default:
      return <VerbDialog {...common} verb={dialog.what} />;
  }
}
