import { useRef, useState, type ReactNode } from 'react';
import { Button, Group } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import type { Backup } from '~/api/schema';
import { useKeys } from '~/shared/lib/hotkeys';
import { lookOf } from '~/shared/lib/statuses';
import { FilterMenu } from '~/shared/ui/FilterMenu';
import { UrlTextInput } from '~/shared/ui/UrlTextInput';
import { backupKind, backupKinds, hasFilters } from '../model';
import type { BackupsSearch } from '../search';
import classes from './Backups.module.css';

interface Props {
  backups: readonly Backup[];
  search: BackupsSearch;
  change: (part: Partial<BackupsSearch>) => void;
  /** Names of clusters, where the list is of several. */
  clusters?: readonly string[];
  children?: ReactNode;
}

const statuses = ['running', 'completed', 'partial', 'failed', 'cancelled', 'deleting', 'expired'];

export function BackupFilters({ backups, search, change, clusters, children }: Props) {
  const input = useRef<HTMLInputElement>(null);
  useKeys({ f: () => input.current?.focus() });
  const storages = [...new Set(backups.flatMap((b) => b.copies.map((c) => c.storage)))].toSorted();
  const small = useMediaQuery('(max-width: 767px)');
  const [opened, setOpened] = useState(hasFilters(search));
  // On a phone, the filters would push the first backup off the screen.
  if (small && !opened && !hasFilters(search)) {
    return (
      <Button
        variant="default"
        size="compact-sm"
        style={{ alignSelf: 'flex-start' }}
        onClick={() => setOpened(true)}
      >
        Show filters
      </Button>
    );
  }
  return (
    <Group gap="sm" className={classes.filters}>
      <UrlTextInput
        ref={input}
        className={classes.text}
        aria-label="Filter by text"
        placeholder="Filter by text"
        value={search.q}
        onChange={(q) => change({ q })}
      />
      {clusters ? (
        <FilterMenu
          label="Cluster"
          value={search.cluster}
          options={clusters.map((c) => ({ value: c, label: c }))}
          onChange={(cluster) => change({ cluster })}
        />
      ) : null}
      <FilterMenu
        label="Status"
        value={search.status}
        options={statuses.map((s) => ({ value: s, label: lookOf('backup', s).word }))}
        onChange={(status) => change({ status })}
      />
      <FilterMenu
        label="Kind"
        value={search.kind}
        options={backupKinds.map((k) => ({ value: k, label: backupKind(k) }))}
        onChange={(kind) => change({ kind })}
      />
      <FilterMenu
        label="Storage"
        value={search.storage}
        options={storages.map((s) => ({ value: s, label: s }))}
        onChange={(storage) => change({ storage })}
      />
      <UrlTextInput
        type="date"
        size="sm"
        className={classes.date}
        leftSection="From"
        leftSectionWidth={52}
        aria-label="Start date"
        value={search.from}
        onChange={(from) => change({ from })}
      />
      <UrlTextInput
        type="date"
        size="sm"
        className={classes.date}
        leftSection="to"
        leftSectionWidth={32}
        aria-label="End date"
        value={search.until}
        onChange={(until) => change({ until })}
      />
      {children}
    </Group>
  );
}
