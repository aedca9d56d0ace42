import { useState } from 'react';
import { Stack } from '@mantine/core';
import { IconPlus } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useNavigate, useParams } from '@tanstack/react-router';
import type { Storage } from '~/api/schema';
import { currentOf } from '~/shared/lib/current';
import { count } from '~/shared/lib/bytes';
import { useOpened } from '~/shared/lib/opened';
import { useTitle } from '~/shared/lib/title';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ListView } from '~/shared/ui/ListView';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { useStanding } from '~/shared/lib/role';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { CardsSkeleton } from '~/shared/ui/Skeletons';
import type { Field } from '~/shared/ui/table';
import { isHere } from '../model';
import { storagesQuery } from '../queries';
import { AddStorageDialog } from './AddStorageDialog';
import { LimitsDialog } from './LimitsDialog';
import { LoginDialog } from './LoginDialog';
import { OffsiteDialog } from './OffsiteDialog';
import { RekeyDialog } from './RekeyDialog';
import { RepairDialog } from './RepairDialog';
import { RemoveStorageDialog } from './RemoveStorageDialog';
import { RetireStorageDialog } from './RetireStorageDialog';
import { StorageCard, type StorageAsk } from './StorageCard';
import { UnusedBy, UseForAllDialog } from './UseForAll';
import { UseStorage } from './UseStorage';
import classes from './Storages.module.css';

const fields: Field<Storage>[] = [
  { id: 'name', head: 'Name', text: (s) => s.name },
  { id: 'kind', head: 'Kind', text: (s) => s.kind },
  { id: 'location', head: 'Location', text: (s) => s.location },
];

/** The page that lists the backup storages of a project. After a storage is added, it offers to use it for backups. */
export function StoragesPage() {
  const { project } = useParams({ from: '/shell/p/$project/storages' });
  useTitle('Backup storage', project);
  const query = useQuery(storagesQuery(project));
  const [adding, setAdding] = useOpened();
  const [chosen, setDialog] = useState<{ what: StorageAsk; storage: Storage }>();
  const dialog = chosen && { ...chosen, storage: currentOf(chosen.storage, query.data?.items) };
  /** The storage that is offered to schedules. */
  const [offered, setOffered] = useState<string>();
  /** The off-site storage that was just added. Its card may be below the fold. */
  const [newOffsite, setNewOffsite] = useState<Storage>();
  const close = () => setDialog(undefined);
  const navigate = useNavigate();
  const { administrator } = useStanding();
  const added = (storage: Storage) => {
    // All clusters now use the storage, and only a kit opens their backups there, so the export of a kit is opened. The recovery kit
    // (`kit`) is for administrators, and lists only the storages of the default project. In all other cases it is the project kit (`open`).
    if (storage.covered_clusters) {
      const search =
        administrator && project === 'default' ? { kit: true as const } : { open: true as const };
      void navigate({ to: '/p/$project/recovery', params: { project }, search });
      return;
    }
    setAdding(false);
    setNewOffsite(storage.offsite ? storage : undefined);
    setOffered(storage.offsite ? undefined : storage.name);
  };
  const add = (
    <ActButton
      needs="owner"
      leftSection={<IconPlus size={16} stroke={1.75} />}
      onClick={() => setAdding(true)}
    >
      Add storage
    </ActButton>
  );
  return (
    <>
      <PageHead title="Backup storage">{add}</PageHead>
      <Loaded query={query} things="the storages" skeleton={<CardsSkeleton />}>
        {({ items }) =>
          items.length === 0 ? (
            <EmptyState action={add}>
              No storages in {project}. Backups are saved in a storage. Add one to start making
              backups.
            </EmptyState>
          ) : (
            <Stack gap="md">
              {newOffsite ? (
                <UnusedBy
                  project={project}
                  storage={newOffsite.name}
                  onUse={() => setDialog({ what: 'use-for-all', storage: newOffsite })}
                />
              ) : null}
              {offered ? (
                <UseStorage
                  key={offered}
                  project={project}
                  storage={offered}
                  onClose={() => setOffered(undefined)}
                />
              ) : null}
              {items.every(isHere) ? (
                <Sentence tone="warn" banner>
                  {count(items.length, 'storage')}, {items.length === 1 ? 'on' : 'all on'} the
                  machine that runs Mainstay. If the machine is lost, the backups are lost too. Add
                  off-site storage.
                </Sentence>
              ) : null}
              <ListView rows={items} fields={fields}>
                {(shown) => (
                  <div className={classes.cards}>
                    {shown.map((s) => (
                      <StorageCard
                        key={s.id}
                        project={project}
                        storage={s}
                        warn={!items.every(isHere)}
                        isOffered={s.id === newOffsite?.id}
                        onAsk={(what) =>
                          what === 'use' ? setOffered(s.name) : setDialog({ what, storage: s })
                        }
                      />
                    ))}
                  </div>
                )}
              </ListView>
            </Stack>
          )
        }
      </Loaded>
      {adding ? (
        <AddStorageDialog project={project} onClose={() => setAdding(false)} onAdded={added} />
      ) : null}
      {dialog?.what === 'limits' ? (
        <LimitsDialog project={project} storage={dialog.storage} onClose={close} />
      ) : null}
      {dialog?.what === 'offsite' ? (
        <OffsiteDialog project={project} storage={dialog.storage} onClose={close} />
      ) : null}
      {dialog?.what === 'login' ? (
        <LoginDialog project={project} storage={dialog.storage} onClose={close} />
      ) : null}
      {dialog?.what === 'repair' ? (
        <RepairDialog project={project} storage={dialog.storage} onClose={close} />
      ) : null}
      {dialog?.what === 'rekey' ? (
        <RekeyDialog project={project} storage={dialog.storage} onClose={close} />
      ) : null}
      {dialog?.what === 'remove' ? (
        <RemoveStorageDialog project={project} storage={dialog.storage} onClose={close} />
      ) : null}
      {dialog?.what === 'retire' ? (
        <RetireStorageDialog project={project} storage={dialog.storage} onClose={close} />
      ) : null}
      {dialog?.what === 'use-for-all' ? (
        <UseForAllDialog project={project} storage={dialog.storage.name} onClose={close} />
      ) : null}
    </>
  );
}
