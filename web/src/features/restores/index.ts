export { RestoreDialog } from './ui/RestoreDialog';
export { RestoreResult } from './ui/RestoreResult';
export { newestGood } from './model';
export { momentsQuery } from './queries';
export { windowOf } from './moment';
export { AttachedRestore } from './ui/AttachedRestore';
