import { ActionIcon, Menu } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import {
  IconArrowBackUp,
  IconArrowUp,
  IconCheck,
  IconCopy,
  IconDatabaseExport,
  IconDatabaseImport,
  IconDots,
  IconKey,
  IconLayoutGrid,
  IconPlayerPlay,
  IconPlayerStop,
  IconPlus,
  IconRefresh,
  IconReload,
  IconResize,
  IconTrash,
} from '@tabler/icons-react';
import type { Cluster } from '~/api/schema';
import { isSharded, resyncBlocked } from '~/shared/lib/nodes';
import { useMay } from '~/shared/lib/role';
import { Item } from '~/shared/ui/DataTable';
import { ActButton } from '~/shared/ui/RoleGate';
import { canShard } from '../catalogue';
import { backupBlocked, protection, shardsAction } from '../model';
import type { Dialog } from './dialogContext';
import { useCanAddNodes, useEngine } from './useEngine';

const icon = { size: 16, stroke: 1.75, 'aria-hidden': true };

/** The buttons and the menu beside a cluster's name. The user's role and the cluster's state decide which of them appear. */
export function ClusterActions({
  project,
  cluster: c,
  open,
}: {
  project: string;
  cluster: Cluster;
  open: (dialog: Dialog) => void;
}) {
  const admin = useMay('admin');
  const operator = useMay('operator');
  const owner = useMay('owner');
  const engine = useEngine(project, c);
  const canMigrate = engine?.capabilities.includes('migration');
  const importBlocked = isSharded(c)
    ? 'Import into a cluster without shards, then convert that cluster.'
    : undefined;
  const canAdd = useCanAddNodes(project, c);
  const serving = c.status === 'running' || c.status === 'degraded';
  const notRunning = serving ? undefined : `${c.name} is not running.`;
  const backupRefusal = backupBlocked(c, engine);
  // A phone has no room for buttons beside the name, so those that the role may use move into the menu.
  const isNarrow = useMediaQuery('(max-width: 767px)', false, { getInitialValueInEffect: false });
  // On a wide screen the menu is only for admins. For an attached cluster it has only "Delete", which needs an owner.
  const hasWideMenu = c.attached ? owner : admin;
  const hasMenu = isNarrow ? operator : hasWideMenu;
  const start = {
    label: 'Start',
    icon: <IconPlayerPlay {...icon} />,
    onClick: () => open({ what: 'start' }),
  };
  const restart = {
    label: 'Restart…',
    icon: <IconReload {...icon} />,
    onClick: () => open({ what: 'restart' }),
  };
  return (
    <>
      {c.status === 'stopped' && !c.attached && !isNarrow ? (
        <ActButton needs="operator" onClick={() => open({ what: 'start' })}>
          Start
        </ActButton>
      ) : null}
      {isNarrow ? null : (
        <ActButton
          needs="operator"
          variant={c.copy_of ? 'default' : undefined}
          blocked={backupRefusal}
          onClick={() => open({ what: 'backup' })}
        >
          Back up now
        </ActButton>
      )}
      {canAdd && !isNarrow ? (
        <ActButton
          needs="admin"
          variant="default"
          blocked={notRunning}
          onClick={() => open({ what: 'add' })}
        >
          Add node
        </ActButton>
      ) : null}
      {operator && !admin && !c.attached && c.status !== 'stopped' && !isNarrow ? (
        <ActButton needs="operator" variant="default" onClick={() => open({ what: 'restart' })}>
          Restart…
        </ActButton>
      ) : null}
      {hasMenu ? (
        <Menu>
          <Menu.Target>
            <ActionIcon variant="default" size={36} aria-label={`More actions for ${c.name}`}>
              <IconDots size={16} stroke={1.75} />
            </ActionIcon>
          </Menu.Target>
          <Menu.Dropdown>
            {isNarrow ? (
              <Item
                item={{
                  label: 'Back up now…',
                  icon: <IconDatabaseExport {...icon} />,
                  blocked: backupRefusal,
                  onClick: () => open({ what: 'backup' }),
                }}
              />
            ) : null}
            {isNarrow && canAdd && admin ? (
              <Item
                item={{
                  label: 'Add node…',
                  icon: <IconPlus {...icon} />,
                  blocked: notRunning,
                  onClick: () => open({ what: 'add' }),
                }}
              />
            ) : null}
            {c.attached ? null : !admin ? (
              <Item item={c.status === 'stopped' ? start : restart} />
            ) : (
              <>
                <Item item={restart} />
                <Item
                  item={{
                    label: 'Resize…',
                    icon: <IconResize {...icon} />,
                    blocked: notRunning,
                    onClick: () => open({ what: 'resize' }),
                  }}
                />
                {canShard(engine) ? (
                  <Item
                    item={{
                      label: `${shardsAction(c)}…`,
                      icon: <IconLayoutGrid {...icon} />,
                      blocked: notRunning,
                      onClick: () => open({ what: 'shards' }),
                    }}
                  />
                ) : null}
                <Item
                  item={{
                    label: 'Upgrade…',
                    icon: <IconArrowUp {...icon} />,
                    blocked: notRunning,
                    onClick: () =>
                      open({
                        what:
                          c.pending_upgrade?.can_finalize === false
                            ? 'continue-upgrade'
                            : 'upgrade',
                      }),
                  }}
                />
                {c.pending_upgrade?.can_finalize ? (
                  <Item
                    item={{
                      label: 'Finalize upgrade…',
                      icon: <IconCheck {...icon} />,
                      blocked: notRunning,
                      onClick: () => open({ what: 'finalize-upgrade' }),
                    }}
                  />
                ) : null}
                {c.previous_version || c.pending_upgrade?.can_undo ? (
                  <Item
                    item={{
                      label: 'Undo upgrade…',
                      icon: <IconArrowBackUp {...icon} />,
                      onClick: () => open({ what: 'undo-upgrade' }),
                    }}
                  />
                ) : null}
                {owner && canMigrate ? (
                  <Item
                    item={{
                      label: 'Migrate a database…',
                      icon: <IconDatabaseImport {...icon} />,
                      // A migration sets the status `updating`, and the dialog then shows its progress.
                      blocked:
                        importBlocked ??
                        (serving || c.status === 'updating'
                          ? undefined
                          : `${c.name} is not running.`),
                      onClick: () => open({ what: 'migrate' }),
                    }}
                  />
                ) : null}
                {owner && engine?.migration?.dump_formats ? (
                  <Item
                    item={{
                      label: 'Import a dump…',
                      icon: <IconDatabaseImport {...icon} />,
                      blocked: importBlocked ?? notRunning,
                      onClick: () => open({ what: 'dump' }),
                    }}
                  />
                ) : null}
                <Item
                  item={{
                    label: 'Create staging copy…',
                    icon: <IconCopy {...icon} />,
                    onClick: () => open({ what: 'copy' }),
                  }}
                />
                {c.copy_of ? (
                  <Item
                    item={{
                      label: 'Refresh copy…',
                      icon: <IconRefresh {...icon} />,
                      blocked: notRunning,
                      onClick: () => open({ what: 'refresh' }),
                    }}
                  />
                ) : null}
                <Item
                  item={{
                    label: 'Rotate credentials…',
                    icon: <IconKey {...icon} />,
                    onClick: () => open({ what: 'rotate' }),
                  }}
                />
                <Item
                  item={{
                    label: 'Resync…',
                    icon: <IconRefresh {...icon} />,
                    blocked: resyncBlocked(c),
                    onClick: () => open({ what: 'resync' }),
                  }}
                />
                {c.status === 'stopped' ? (
                  <Item item={{ ...start, divided: true }} />
                ) : (
                  <Item
                    item={{
                      label: 'Stop…',
                      icon: <IconPlayerStop {...icon} />,
                      divided: true,
                      blocked: protection(c),
                      onClick: () => open({ what: 'stop' }),
                    }}
                  />
                )}
              </>
            )}
            {owner ? (
              <Item
                item={{
                  label: 'Delete cluster…',
                  icon: <IconTrash {...icon} />,
                  danger: true,
                  blocked: protection(c),
                  onClick: () => open({ what: 'delete' }),
                }}
              />
            ) : null}
          </Menu.Dropdown>
        </Menu>
      ) : null}
    </>
  );
}
