import { useMemo, type ReactNode } from 'react';
import { Anchor, Button, Group, Stack, Text } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import type { Backup } from '~/api/schema';
import { statusOf } from '~/shared/lib/failure';
import { localTimes } from '~/shared/lib/messages';
import { ColumnsMenu } from '~/shared/ui/ColumnsMenu';
import { DataTable } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import { sortOf, sortText } from '~/search';
import { asOf, filteredBackups, hasFilters, olderMayMatch, trouble } from '../model';
import type { BackupsSearch } from '../search';
import { backupColumns, Kept } from './backupColumns';
import { BackupDrawer } from './BackupDrawer';
import { BackupFilters } from './BackupFilters';
import { useBackupMenu } from './useBackupMenu';

interface Props {
  project: string;
  backups: readonly Backup[];
  search: BackupsSearch;
  /** Changes the search parameters of the URL. With `replace` false, this adds an entry to the browser's history. */
  change: (part: Partial<BackupsSearch>, replace?: boolean) => void;
  onRestore: (b: Backup) => void;
  /** The names of the project's clusters. If they are given, the table has a column and a filter for the cluster. */
  clusters?: readonly string[];
  /** Whether there are older backups, whether they are being loaded, and how to load them. */
  more?: { has: boolean; busy: boolean; load: () => void };
  empty: ReactNode;
}

/** Sorts newest first. It compares the timestamps as text, which saves parsing thousands of dates. */
const newest = (a: Backup, b: Backup) =>
  a.created_at === b.created_at ? 0 : a.created_at < b.created_at ? 1 : -1;

const link = (b: Backup) => (
  <Anchor
    fw={500}
    renderRoot={(props) => (
      <Link
        to="."
        search={((before: object) => ({ ...before, backup: b.id })) as never}
        {...props}
      />
    )}
  >
    <Time at={asOf(b)} />
  </Anchor>
);

function noMatch(backups: readonly Backup[], search: BackupsSearch, more: Props['more']): string {
  if (!more?.has || !olderMayMatch(backups, search)) return 'No backups match these filters.';
  return more.busy
    ? 'Searching older backups…'
    : 'No match among the loaded backups. Load more to search older backups.';
}

/** The loaded backups with their filters and menus, and the drawer of the backup that the URL names. */
export function BackupTable({
  project,
  backups,
  search,
  change,
  onRestore,
  clusters,
  more,
  empty,
}: Props) {
  const rows = useMemo(() => filteredBackups(backups, search), [backups, search]);
  const show = (b: Backup) => change({ backup: b.id }, false);
  const { menu, dialogs, ask } = useBackupMenu({ project, show, restore: onRestore, backups });
  const hasClusterColumn = clusters !== undefined;
  const columns = useMemo(() => {
    const cluster = (b: Backup) => (
      <Anchor
        size="sm"
        renderRoot={(props) => (
          <Link
            to="/p/$project/clusters/$cluster"
            params={{ project, cluster: b.cluster }}
            {...props}
          />
        )}
      >
        {b.cluster}
      </Anchor>
    );
    return backupColumns(link, hasClusterColumn ? cluster : undefined);
  }, [project, hasClusterColumn]);
  const clear = () =>
    change({
      q: undefined,
      status: undefined,
      kind: undefined,
      storage: undefined,
      cluster: undefined,
      from: undefined,
      until: undefined,
    });
  const table = clusters ? 'all-backups' : 'backups';
  return (
    <Stack gap="sm">
      {backups.length > 0 || hasFilters(search) ? (
        <BackupFilters backups={backups} search={search} change={change} clusters={clusters}>
          <ColumnsMenu table={table} columns={columns} />
        </BackupFilters>
      ) : null}
      {rows.length === 0 ? (
        hasFilters(search) ? (
          <EmptyState
            action={
              <Button variant="default" onClick={clear}>
                Clear filters
              </Button>
            }
          >
            {noMatch(backups, search, more)}
          </EmptyState>
        ) : (
          empty
        )
      ) : (
        <DataTable
          caption="Backups"
          table={table}
          rows={rows}
          ownFilters
          partial={more?.has}
          columns={columns}
          id={(b) => b.id}
          name={(b) => localTimes(`the backup of ${b.cluster}, ${b.created_at}`)}
          onOpen={show}
          menu={menu}
          sort={sortOf(search.sort)}
          onSort={(sort) => change({ sort: sortText(sort) })}
          order={newest}
          flashOn={(b) => `${b.status} ${b.proof}`}
          card={(b) => (
            <>
              <Group justify="space-between" wrap="nowrap" gap="sm">
                {link(b)}
                <StatusBadge noun="backup" status={statusOf(b)} />
              </Group>
              <Text size="sm" c="dimmed">
                {clusters ? `${b.cluster} · ` : ''}
                {trouble(b) ?? <Kept backup={b} labelled />}
              </Text>
            </>
          )}
        />
      )}
      {more?.has ? (
        <Group gap="sm">
          <Button variant="default" loading={more.busy} onClick={more.load}>
            Load more
          </Button>
          <Text size="sm" c="dimmed">
            The latest {backups.length} backups are loaded. The text, date and storage filters apply
            only to these.
          </Text>
        </Group>
      ) : null}
      <BackupDrawer
        project={project}
        id={search.backup}
        onClose={() => change({ backup: undefined })}
        onRestore={onRestore}
        onAct={ask}
      />
      {dialogs}
    </Stack>
  );
}
