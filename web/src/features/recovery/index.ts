export { ownBackupsQuery } from './queries';
