export { allBackupsQuery, backupQuery, backupsOfQuery } from './queries';
export { asOf, isGoing, kindOf, nameOf, restorable, sound } from './model';
export { backupsSearch, type BackupsSearch } from './search';
export { BackupDialog } from './ui/BackupDialog';
export { BrowseBackup } from './ui/BrowseBackup';
export { RestoreSteps, StepsDialog } from './ui/StepsDialog';
