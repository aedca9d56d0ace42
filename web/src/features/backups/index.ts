export { backupQuery, backupsOfQuery, recentBackupsQuery } from './queries';
export { asOf, isGoing, kindOf, lacksBackup, nameOf, restorable, sound } from './model';
export { backupsSearch, type BackupsSearch } from './search';
export { BackupDialog } from './ui/BackupDialog';
export { BrowseBackup } from './ui/BrowseBackup';
export { RestoreSteps, StepsDialog } from './ui/StepsDialog';
export { useOlderBackups } from './ui/useOlderBackups';
