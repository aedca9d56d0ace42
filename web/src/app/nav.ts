import type { TablerIcon } from '@tabler/icons-react';
import {
  IconActivity,
  IconBell,
  IconCpu,
  IconDatabase,
  IconDatabaseExport,
  IconFileText,
  IconKey,
  IconLifebuoy,
  IconServer2,
  IconStack2,
  IconTrash,
  IconUsers,
} from '@tabler/icons-react';
import type { ComponentType } from 'react';
import { AlertsMark, ClustersMark, OperationsMark, RecoveryMark, StoragesMark } from './marks';

/** A page of a project, as an entry of the navigation. */
export interface Noun {
  path: string;
  label: string;
  icon: TablerIcon;
  /** The keyboard shortcut: pressing `g` and then this key opens the page. */
  key?: string;
  /** The badge after the label, with a count or a warning. */
  Mark?: ComponentType<{ project: string }>;
}

/** The pages of a project, as the navigation groups them. */
export const groups: readonly { title: string; nouns: readonly Noun[] }[] = [
  {
    title: 'Daily work',
    nouns: [
      { path: 'clusters', label: 'Clusters', icon: IconDatabase, key: 'c', Mark: ClustersMark },
      { path: 'alerts', label: 'Alerts', icon: IconBell, Mark: AlertsMark },
      {
        path: 'operations',
        label: 'Operations',
        icon: IconActivity,
        key: 'o',
        Mark: OperationsMark,
      },
      { path: 'hosts', label: 'Hosts', icon: IconCpu },
    ],
  },
  {
    title: 'Data protection',
    nouns: [
      { path: 'backups', label: 'Backups', icon: IconDatabaseExport, key: 'b' },
      { path: 'groups', label: 'Groups', icon: IconStack2 },
      {
        path: 'storages',
        label: 'Backup storage',
        icon: IconServer2,
        key: 's',
        Mark: StoragesMark,
      },
      { path: 'bin', label: 'Recycle bin', icon: IconTrash },
      { path: 'recovery', label: 'Recovery kit', icon: IconLifebuoy, Mark: RecoveryMark },
    ],
  },
  {
    title: 'Administration',
    nouns: [
      { path: 'members', label: 'Members', icon: IconUsers },
      { path: 'tokens', label: 'Tokens', icon: IconKey },
      { path: 'audit', label: 'Audit', icon: IconFileText, key: 'a' },
    ],
  },
];

export const nouns: readonly Noun[] = groups.flatMap((group) => group.nouns);
