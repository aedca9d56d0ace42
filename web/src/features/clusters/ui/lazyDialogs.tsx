import { lazy, Suspense, useState, type ComponentProps } from 'react';
import { Drawer } from '~/shared/ui/Drawer';

const Dialogs = lazy(async () => ({ default: (await import('./dialogs')).ClusterDialogs }));
const RestoreDialog = lazy(async () => ({
  default: (await import('~/features/restores')).RestoreDialog,
}));
const AttachedRestore = lazy(async () => ({
  default: (await import('~/features/restores')).AttachedRestore,
}));
const Schedules = lazy(async () => ({ default: (await import('~/features/schedules')).Schedules }));

/** The dialogs are no part of the first script: they come with the first one that is opened. */
export function ClusterDialogs(props: ComponentProps<typeof Dialogs>) {
  return (
    <Suspense>
      <Dialogs {...props} />
    </Suspense>
  );
}

/** The restore dialog, or the steps for a cluster that Mainstay does not run. */
export function ClusterRestore(props: ComponentProps<typeof RestoreDialog>) {
  const { project, cluster, asked, onClose } = props;
  return (
    <Suspense>
      {cluster.attached ? (
        <AttachedRestore
          project={project}
          cluster={cluster}
          backup={asked.restore ?? 'newest'}
          onClose={onClose}
        />
      ) : (
        <RestoreDialog {...props} />
      )}
    </Suspense>
  );
}

/** A cluster may have several schedules, so their list comes before the dialog of one. */
export function ClusterSchedules({
  project,
  cluster,
  onClose,
}: {
  project: string;
  cluster: string;
  onClose: () => void;
}) {
  const [opened, setOpened] = useState<string>();
  // Escape reaches the drawer too, and must close only the dialog above it.
  const close = () => {
    if (!opened) onClose();
  };
  return (
    <Drawer opened onClose={close} title={`Backup schedules of ${cluster}`}>
      <Suspense>
        <Schedules project={project} cluster={cluster} opened={opened} onOpen={setOpened} />
      </Suspense>
    </Drawer>
  );
}
